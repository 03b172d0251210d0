//! Lookup tables, which operators upload with `weir table put`.

use std::borrow::Cow;

use serde::de::DeserializeOwned;

#[cfg(target_family = "wasm")]
use crate::component::tables as host;
#[cfg(not(target_family = "wasm"))]
use crate::native::tables as host;
use crate::verdict::Error;

/// A lookup table: a map from a text key to a row.
///
/// ```
/// use weir_plugin_api::*;
///
/// struct OptedIn(Table);
///
/// impl MessageFilter for OptedIn {
///     type Config = ();
///     const CLASS: &'static str = "demo.OptedIn";
///     const READS: Fields = Fields::property("customer");
///
///     fn new((): ()) -> Result<Self, Error> {
///         Ok(Self(Table::declare("opted-out", &[])?))
///     }
///
///     fn judge(&mut self, message: &Message) -> Result<Verdict, Error> {
///         let customer = message.property("customer").ok_or_else(|| Error::new("no customer"))?;
///         Ok(Verdict::accept_if(!self.0.contains(customer)?))
///     }
/// }
/// ```
///
/// An instance sees one version of each table; a new version gets new instances. A table can be read only during
/// `judge`, `apply` and `answer`, on the calling thread. Elsewhere a lookup fails.
#[derive(Clone, Debug)]
pub struct Table {
    pub(crate) name: String,
}

/// A key of a [`Table`]. An integer stands for its decimal text.
pub trait TableKey {
    /// Returns the text of the key.
    fn to_key(&self) -> Cow<'_, str>;
}

impl TableKey for str {
    fn to_key(&self) -> Cow<'_, str> {
        self.into()
    }
}

impl TableKey for String {
    fn to_key(&self) -> Cow<'_, str> {
        self.into()
    }
}

impl<K: TableKey + ?Sized> TableKey for &K {
    fn to_key(&self) -> Cow<'_, str> {
        K::to_key(self)
    }
}

macro_rules! integer_keys {
    ($($integer:ty)*) => {
        $(impl TableKey for $integer {
            fn to_key(&self) -> Cow<'_, str> {
                self.to_string().into()
            }
        })*
    };
}

integer_keys!(i8 i16 i32 i64 i128 isize u8 u16 u32 u64 u128 usize);

impl Table {
    /// Declares that the extension reads a table, and needs these columns. Call it in `new`. weir calls the extension
    /// only while the table exists and has them.
    ///
    /// # Errors
    /// Fails if the name is invalid, or this weir has no lookup tables.
    pub fn declare(name: &str, columns: &[&str]) -> Result<Self, Error> {
        host::declare(name, &columns.join("\n")).map(|()| Self { name: name.to_owned() })
    }

    /// Returns whether a row has this key.
    ///
    /// # Errors
    /// Fails outside a call from weir.
    pub fn contains(&self, key: impl TableKey) -> Result<bool, Error> {
        Ok(self.get(key, "")?.is_some())
    }

    /// Returns one cell of the row with a key, or `None` if there is no such row or the cell is null. A value that is
    /// not a string is returned as JSON. The letter case of the column does not matter.
    ///
    /// # Errors
    /// Fails outside a call from weir, and if the table lacks the column.
    pub fn get(&self, key: impl TableKey, column: &str) -> Result<Option<String>, Error> {
        host::cell(&self.name, &key.to_key(), column)
    }

    /// Deserializes the row with a key. Its columns have names in lower case, and the cells of a CSV file are strings.
    ///
    /// # Errors
    /// Fails outside a call from weir, and if the row does not fit `T`.
    pub fn row<T: DeserializeOwned>(&self, key: impl TableKey) -> Result<Option<T>, Error> {
        // The parser's message would quote the row in the log.
        let unfit = |_quotes_the_row| {
            Error::new(format_args!("a row of the table {} does not fit its type", self.name))
        };
        host::row(&self.name, &key.to_key())?
            .map(|json| serde_json::from_str(&json).map_err(unfit))
            .transpose()
    }
}
