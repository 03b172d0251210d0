//! The features of this part whose tests all need other tools.

mod cel_patterns;
mod native;
mod ordinary_code;
mod plugins;
mod sdk_conformance;
mod table_exports;
