//! The forms that the values of a compose file can have.

pub(crate) type Table = &'static [(&'static str, Shape)];

#[derive(Clone, Copy)]
pub(crate) enum Shape {
    Text,
    List(&'static Shape),
    /// A list, or one scalar that stands for a list of one.
    OneOrList(&'static Shape),
    /// A map with these keys, and any that begin with `x-`.
    Keys(Table),
    /// A map from names that the user chooses.
    Named(&'static Shape),
    /// The same, or a list of the names alone.
    NamedOrList(&'static Shape),
    /// A map of scalars, or a list of `KEY=VALUE`. It becomes a map.
    Pairs,
    /// A list of `HOST:IP`, or a map from hosts to one or more addresses. It becomes a list.
    Hosts,
    /// A scalar, which stays one, or the other shape.
    TextOr(&'static Shape),
    /// The other shape, or a scalar that stands for a map with only this key.
    Short(&'static str, &'static Shape),
    /// The other shape; a later file replaces the value instead of adding to it.
    Whole(&'static Shape),
    /// The other shape, with its sentences for the reference page and for editors.
    About(
        #[cfg_attr(not(test), expect(dead_code, reason = "tests write the page and the JSON schema"))]
        &'static str,
        &'static Shape,
    ),
    /// Has no effect on a deployment, and needs no note.
    Unused,
    /// Accepted with a note that gives this reason.
    NoEffect(&'static str),
    /// An error that gives this reason.
    Refused(&'static str),
}

pub(crate) const COMMAND: Shape = Shape::Whole(&Shape::TextOr(&Shape::List(&Shape::Text)));
