//! Remedies: the parts of an error that name a command, an option or a configuration key.
//!
//! A remedy displays as the server words it. A front end that lacks the server's commands and keys, such as `weir-host`,
//! gives [`Reason::worded`](crate::Reason::worded) its own words.

use std::fmt;

use crate::ShellCommand;
use crate::reason::write_remedy;

/// What the reader of an error can do or change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Remedy {
    /// Provide the key for redaction hashes.
    SetHashKey,
    /// Provide the Protobuf message type of a topic.
    DescribeProtobuf,
    /// Provide the byte order of a topic's integers.
    SetByteOrder,
    /// Register a component although it was rolled back.
    ForceRegistration,
    /// Remove a class, so that its file is loaded again.
    RemoveClass,
    /// Activate the previous version of this class.
    RollBack(String),
    /// Put the first rows of this table.
    CreateTable(String),
    /// Put the rows of this table again.
    RenewTable(String),
    /// Give a value to an option of a table's file.
    PassTableOption(TableOption),
    /// That option alone, in a sentence that says what to do with it.
    TableOption(TableOption),
    /// The limit on the size of artifacts and tables.
    ArtifactSizeLimit,
    /// The required binding that has to change.
    RequiredBinding(String),
    /// Say which value a filter means. It has the scope of the filter's binding, unless it is a consumer's.
    ChooseValue(Option<String>),
    /// A key or command that only the server has. It follows a statement that is complete without it.
    ServerNote(&'static str),
}

/// An option for reading a table's file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TableOption {
    /// The names of the columns.
    Columns,
    /// The character encoding.
    Encoding,
    /// Accept what looks like a failed export.
    Force,
    /// The file format.
    Format,
}

impl TableOption {
    /// Returns the name in lower case.
    pub fn name(self) -> &'static str {
        match self {
            Self::Columns => "columns",
            Self::Encoding => "encoding",
            Self::Force => "force",
            Self::Format => "format",
        }
    }
}

impl Remedy {
    fn server_words(&self) -> String {
        let put = |table: &str| ShellCommand::new("weir table put").arg(table).arg("FILE");
        match self {
            Self::SetHashKey => "set plugins.hash-key-file, or for weir try, --hash-key-file".into(),
            Self::DescribeProtobuf => {
                "set descriptor-set and message-type for this topic in [[payloads]] of the configuration file"
                    .into()
            }
            Self::SetByteOrder => {
                "set byte-order for this topic in [[payloads]] of the configuration file".into()
            }
            Self::ForceRegistration => {
                "run weir extension register FILE --force or weir apply --force, or PUT with ?force=true"
                    .into()
            }
            Self::RemoveClass => "run weir extension remove".into(),
            Self::RollBack(class) => {
                format!("run {}", ShellCommand::new("weir extension rollback").arg(class))
            }
            Self::CreateTable(table) => format!("create it with `{}`", put(table).option("--key", "COLUMN")),
            Self::RenewTable(table) => format!("run `{}`", put(table)),
            Self::PassTableOption(option) => format!("pass --{}", option.name()),
            Self::TableOption(option) => format!("--{}", option.name()),
            Self::ArtifactSizeLimit => "plugins.max-artifact-size".into(),
            Self::RequiredBinding(name) => format!("the required binding {name}"),
            Self::ChooseValue(Some(scope)) => format!(
                "bind that filter to {scope} again with --sees original to judge the published value (superusers only), or with \
                 --sees output to judge the redacted one"
            ),
            Self::ChooseValue(None) => {
                "put output: before this weir.filter to judge the redacted value, or have a \
                superuser bind it with --sees original to judge the published one"
                    .into()
            }
            Self::ServerNote(note) => format!(" ({note})"),
        }
    }
}

impl fmt::Display for Remedy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_remedy(f, self, &self.server_words())
    }
}
