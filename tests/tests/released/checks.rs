//! The macros of the generated code. Each compiles only while an item has its released form.

pub(crate) use std::fmt::Debug;

pub(crate) use serde::Serialize;
pub(crate) use serde::de::DeserializeOwned;
pub(crate) use utoipa::ToSchema;

pub(crate) fn any<T>() -> T {
    unreachable!("the generated code never runs")
}

pub(crate) fn sendable<F: Send>(future: F) -> F {
    future
}

/// Gives items a scope of their own, so that they need no unique names.
macro_rules! compiles {
    ($($item:item)*) => { const _: () = { $($item)* }; };
}

/// A struct or a variant has these fields, and no others unless it is `open`.
macro_rules! fields {
    ($($name:ident)::+ {$($field:tt: $type:ty),*}) => {
        let _ = $($name)::+ { $($field: any::<$type>()),* };
        fields!($($name)::+ {$($field: $type),*} open);
    };
    ($($name:ident)::+ {} open) => {};
    ($($name:ident)::+ {$field:tt: $type:ty $(, $later:tt: $later_type:ty)*} open) => {
        if let $($name)::+ { $field: value, .. } = any::<&Checked>() {
            let _: &$type = value;
        }
        fields!($($name)::+ {$($later: $later_type),*} open);
    };
}

/// A struct has these traits and fields.
macro_rules! structure {
    ($type:ty: $($bound:path),*; $($fields:tt)+) => {
        compiles! {
            type Checked = $type;
            fn check() where Checked: $($bound +)* {
                fields!(Checked $($fields)+);
            }
        }
    };
}

/// An enum has these traits and variants, and no other variants unless `; _` follows.
macro_rules! enumeration {
    ($type:ty: $($bound:path),*; $($variant:ident $fields:tt $($open:ident)?),* $(; $others:pat)?) => {
        compiles! {
            type Checked = $type;
            fn check(value: Checked) where Checked: $($bound +)* {
                match value {
                    $(Checked::$variant { .. } => { fields!(Checked::$variant $fields $($open)?); })*
                    $($others => {})?
                }
            }
        }
    };
}

/// A trait needs no more than these supertraits and methods.
macro_rules! implementation {
    ($name:path where [$($supertraits:tt)*] $($methods:tt)*) => {
        compiles! {
            struct Mock<T>(T);
            #[async_trait::async_trait]
            impl<T> $name for Mock<T> where Self: $($supertraits)* { $($methods)* }
        }
    };
}
