//! Deserializers that treat missing, null and empty values alike.

use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// Null decodes as the default.
pub(crate) fn or_default<'de, D, T>(deserializer: D) -> Result<T, D::Error>
where
    D: Deserializer<'de>,
    T: Deserialize<'de> + Default,
{
    Ok(Option::<T>::deserialize(deserializer)?.unwrap_or_default())
}

/// Null and the empty string decode as `None`.
pub(crate) fn text<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<String>, D::Error> {
    Ok(Option::<String>::deserialize(deserializer)?.filter(|text| !text.is_empty()))
}

/// A field that this version does not support, so only its presence is recorded.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Present;

/// Implements the serde traits for a struct with `#[serde(remote = "Self")]`, and sets each `flag` if its `field` was read.
/// The flags are released fields from before the contents were supported.
macro_rules! record_presence {
    ($name:ident { $($flag:ident: $field:ident),+ }) => {
        impl<'de> serde::Deserialize<'de> for $name {
            fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                let mut value = $name::deserialize(deserializer)?;
                $(value.$flag = value.$field.as_ref().map(|_| Present);)+
                Ok(value)
            }
        }

        impl serde::Serialize for $name {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                $name::serialize(self, serializer)
            }
        }
    };
}
pub(super) use record_presence;

impl<'de> Deserialize<'de> for Present {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        serde::de::IgnoredAny::deserialize(deserializer).map(|_| Present)
    }
}

impl Serialize for Present {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        use serde::ser::SerializeMap as _;
        serializer.serialize_map(Some(0))?.end()
    }
}

/// For an enum without a default: missing, null and empty decode as `None` and not as the first variant.
pub(crate) fn required_enum<'de, D: Deserializer<'de>, T: From<String>>(
    deserializer: D,
) -> Result<Option<T>, D::Error> {
    Ok(text(deserializer)?.map(T::from))
}
