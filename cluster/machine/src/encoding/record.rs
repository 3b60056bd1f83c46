//! Macros that derive encoding and decoding from one declaration: the fields of a struct, or the variants of an enum. A
//! field or variant that is not declared does not compile.

/// Declares the message of a struct. `bare` is a scalar, `msg` a message that must be there. `opt` is either of them
/// that may be absent, `many` a list, `map` a map as a list of pairs. `default` is a message that is left out if it
/// has its default value, so that entries of older versions keep their encoding.
/// `lazy` is `opt` in a `LazyBox`. `one` is a boxed message of a recursive type, as a list with one element.
macro_rules! record {
    ($type:ty => $pb:path { $($field:ident: $mode:ident),* $(,)? }) => {
        impl ProtobufCodec for $type {
            type Pb = $pb;
            fn to_pb(&self) -> $pb {
                let Self { $($field),* } = self;
                $(let $field = record!(@to $mode $field);)*
                $pb { $($field),* }
            }
            fn from_pb(pb: $pb) -> Result<Self, EncodingError> {
                let $pb { $($field),* } = pb;
                Ok(Self { $($field: record!(@from $mode $field)),* })
            }
        }
    };
    (@to bare $field:ident) => { ProtobufCodec::to_pb($field) };
    (@to msg $field:ident) => { Some(ProtobufCodec::to_pb($field)) };
    (@to default $field:ident) => { (*$field != Default::default()).then(|| ProtobufCodec::to_pb($field)) };
    (@to opt $field:ident) => { $field.as_ref().map(ProtobufCodec::to_pb) };
    (@to lazy $field:ident) => { record!(@to opt $field) };
    (@to one $field:ident) => { vec![ProtobufCodec::to_pb(&**$field)] };
    (@to many $field:ident) => { $field.iter().map(ProtobufCodec::to_pb).collect() };
    (@to map $field:ident) => {
        $field.iter().map(|(key, value)| ProtobufCodec::to_pb(&(*key, *value))).collect()
    };
    (@from bare $field:ident) => { ProtobufCodec::from_pb($field)? };
    (@from msg $field:ident) => {
        ProtobufCodec::from_pb($field.ok_or(EncodingError::Missing(stringify!($field)))?)?
    };
    (@from default $field:ident) => { record!(@from opt $field).unwrap_or_default() };
    (@from opt $field:ident) => { $field.map(ProtobufCodec::from_pb).transpose()? };
    (@from lazy $field:ident) => { record!(@from opt $field).into() };
    (@from map $field:ident) => { crate::encoding::value::decode_map($field)? };
    (@from one $field:ident) => {{
        let [only] = <[_; 1]>::try_from($field).map_err(|_| EncodingError::Missing(stringify!($field)))?;
        Box::new(ProtobufCodec::from_pb(only)?)
    }};
    (@from many $field:ident) => {
        $field.into_iter().map(ProtobufCodec::from_pb).collect::<Result<_, _>>()?
    };
}

/// Declares the message of an enum: a `oneof` named `kind`, each variant a message of its own with
/// the variant's fields. The variants of an enum that follows `with` stand in the same `oneof`.
macro_rules! choice {
    ($type:ident => $pb:path, $kind:path {
        $($variant:ident ($($vpb:ident)::+) { $($field:ident: $mode:ident),* $(,)? }),* $(,)?
    } $(with $group:ident ($group_type:ident) {
        $($member:ident ($($mpb:ident)::+) { $($mfield:ident: $mmode:ident),* $(,)? }),* $(,)?
    })?) => {
        impl ProtobufCodec for $type {
            type Pb = $pb;
            fn to_pb(&self) -> $pb {
                use $kind as Kind;
                let kind = match self {
                    $($type::$variant { $($field),* } => {
                        $(let $field = record!(@to $mode $field);)*
                        Kind::$variant($($vpb)::+ { $($field),* })
                    })*
                    $($($type::$group($group_type::$member { $($mfield),* }) => {
                        $(let $mfield = record!(@to $mmode $mfield);)*
                        Kind::$member($($mpb)::+ { $($mfield),* })
                    })*)?
                };
                $pb { kind: Some(kind) }
            }
            fn from_pb(pb: $pb) -> Result<Self, EncodingError> {
                use $kind as Kind;
                Ok(match pb.kind.ok_or(EncodingError::Missing(stringify!($type)))? {
                    $(Kind::$variant(inner) => {
                        let $($vpb)::+ { $($field),* } = inner;
                        $type::$variant { $($field: record!(@from $mode $field)),* }
                    })*
                    $($(Kind::$member(inner) => {
                        let $($mpb)::+ { $($mfield),* } = inner;
                        $type::$group($group_type::$member { $($mfield: record!(@from $mmode $mfield)),* })
                    })*)?
                })
            }
        }
    };
}

pub(super) use {choice, record};
