//! Writes JSON, with the spacing of Python's `json.dumps`.

use std::fmt::{Display, Write};
use std::ops::Deref;

/// A value that can be written as JSON. None is `null`, and a vector is an array.
pub trait Json {
    fn write(&self, out: &mut String);
}

/// An object, which is complete after each step and dereferences to its text.
#[derive(Clone)]
pub struct Object {
    text: String,
    space: &'static str,
}

impl Object {
    #[expect(clippy::new_without_default)]
    pub fn new() -> Self {
        Object {
            text: "{}".into(),
            space: " ",
        }
    }

    /// Like `new`, but without spaces between the object's own fields.
    pub fn compact() -> Self {
        Object {
            space: "",
            ..Object::new()
        }
    }

    pub fn with(mut self, name: &str, value: impl Json) -> Self {
        self.text.pop();
        if self.text.len() > 1 {
            self.text.extend([",", self.space]);
        }
        name.write(&mut self.text);
        self.text.extend([":", self.space]);
        value.write(&mut self.text);
        self.text.push('}');
        self
    }

    /// Add any number of fields. With an `Option`, this adds a field or leaves it out.
    pub fn with_all<'a>(self, fields: impl IntoIterator<Item = (&'a str, impl Json)>) -> Self {
        fields
            .into_iter()
            .fold(self, |object, (name, value)| object.with(name, value))
    }
}

impl Deref for Object {
    type Target = str;

    fn deref(&self) -> &str {
        &self.text
    }
}

/// A value that is written as it displays itself, such as a number with a chosen precision.
pub struct Raw<T>(pub T);

impl<T: Display> Json for Raw<T> {
    fn write(&self, out: &mut String) {
        _ = write!(out, "{}", self.0);
    }
}

macro_rules! written_as {
    ($($kind:ty),+ => |$value:ident| $other:expr) => {
        $(impl Json for $kind {
            fn write(&self, out: &mut String) {
                let $value = self;
                $other.write(out);
            }
        })+
    };
}

written_as!(bool, u8, u32, u64, usize, f64 => |value| Raw(value));
written_as!(Object => |object| Raw(&object.text));
written_as!(String => |text| text.as_str());

impl Json for str {
    fn write(&self, out: &mut String) {
        out.push('"');
        for letter in self.chars() {
            match letter {
                '"' | '\\' => out.extend(['\\', letter]),
                ..' ' => _ = write!(out, "\\u{:04x}", u32::from(letter)),
                _ => out.push(letter),
            }
        }
        out.push('"');
    }
}

impl<T: Json + ?Sized> Json for &T {
    fn write(&self, out: &mut String) {
        T::write(self, out);
    }
}

impl<T: Json> Json for Option<T> {
    fn write(&self, out: &mut String) {
        match self {
            Some(value) => value.write(out),
            None => out.push_str("null"),
        }
    }
}

impl<T: Json> Json for Vec<T> {
    fn write(&self, out: &mut String) {
        out.push('[');
        for (at, item) in self.iter().enumerate() {
            out.push_str(if at > 0 { ", " } else { "" });
            item.write(out);
        }
        out.push(']');
    }
}

#[test]
fn objects_and_arrays_nest() {
    let holders = vec![
        Object::new()
            .with("label", "a \"b\"\n")
            .with("limit", None::<u32>),
        Object::new(),
    ];
    let key = Object::compact()
        .with("waiters", 2_u32)
        .with("holders", holders);
    assert_eq!(
        &*key,
        r#"{"waiters":2,"holders":[{"label": "a \"b\"\u000a", "limit": null}, {}]}"#
    );
}
