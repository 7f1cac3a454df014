//! Compares the names in JSON documents with the values that they stand for.
//!
//! The documents hold strings, so that the unknown names of a later release still parse.

use crate::protocol::event::{CheckState, OwnershipName, RoleName};
use crate::protocol::types::Standing;
use crate::protocol::verdict::Level;

macro_rules! comparable_with_name {
    ($($named:ty),*) => {$(
        impl PartialEq<$named> for str {
            fn eq(&self, value: &$named) -> bool {
                self == value.as_str()
            }
        }

        impl PartialEq<$named> for String {
            fn eq(&self, value: &$named) -> bool {
                self == value.as_str()
            }
        }
    )*};
}

comparable_with_name!(CheckState, Level, OwnershipName, RoleName, Standing);
