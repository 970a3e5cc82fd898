//! The macros with which messages are declared.

/// Declares structures, with one line for each field: `name: Type [versions, tag N] = default`.
/// A field without versions exists whenever its structure does. In other versions it is not
/// written, and it has its default after reading.
macro_rules! messages {
    ($($name:ident {
        $($field:ident: $type:ty $([$versions:expr $(, tag $tag:literal)?])? $(= $value:expr)?,)*
    })*) => {$(
        #[derive(Clone, Debug, PartialEq)]
        #[allow(missing_docs, reason = "Kafka's protocol guide describes the fields")]
        pub struct $name {
            $(pub $field: $type,)*
        }

        impl Default for $name {
            #[inline]
            fn default() -> Self {
                Self { $($field: field!(default $($value)?),)* }
            }
        }

        // `inline` generates code only for the directions that a program uses
        impl super::Wire for $name {
            #[inline]
            fn read(&mut self, from: &mut super::Reader) -> Result<(), super::Malformed> {
                $(field!(read from, self.$field $(, $versions $(, $tag)?)?);)*
                for _ in 0..from.tag_count()? {
                    let _tagged = from.begin_tag()?;
                    $($($(
                        if _tagged.tag == $tag && ($versions).contains(&from.version) {
                            super::Wire::read(&mut self.$field, from)?;
                        }
                    )?)?)*
                    from.end_tag(_tagged)?;
                }
                Ok(())
            }

            #[inline]
            fn write(&self, to: &mut super::Writer) {
                $(field!(write to, self.$field $(, $versions $(, $tag)?)?);)*
                let _tags = to.begin_tags();
                $(field!(
                    tag to, _tags, self.$field, field!(default $($value)?)
                    $(, $versions $(, $tag)?)?
                );)*
            }
        }

        #[cfg(test)]
        impl super::tests::Sample for $name {
            fn sample(dice: &mut super::tests::Dice) -> Self {
                Self { $($field: super::tests::Sample::sample(dice),)* }
            }
        }
    )*};
}

/// The code of one field within [`messages`].
macro_rules! field {
    (default) => {
        Default::default()
    };
    (default $value:expr) => {
        $value
    };
    (read $from:ident, $field:expr $(, $versions:expr)?) => {
        if true $(&& ($versions).contains(&$from.version))? {
            super::Wire::read(&mut $field, $from)?;
        }
    };
    (write $to:ident, $field:expr $(, $versions:expr)?) => {
        if true $(&& ($versions).contains(&$to.version))? {
            super::Wire::write(&$field, $to);
        }
    };
    (tag $to:ident, $tags:ident, $field:expr, $value:expr, $versions:expr, $tag:literal) => {
        if ($versions).contains(&$to.version) {
            $to.tagged($tags, $tag, &$field, &$value, super::Wire::write);
        }
    };
    ($($not_applicable:tt)*) => {};
}

/// Declares an API: its key, its versions, the first flexible one, and its two messages.
macro_rules! api {
    ($key:literal, $versions:expr, flexible $flexible:tt: $request:ty => $response:ty) => {
        impl super::Request for $request {
            const KEY: i16 = $key;
            const VERSIONS: std::ops::RangeInclusive<i16> = $versions;
            const FLEXIBLE_FROM: i16 = $flexible;
            type Response = $response;
        }
    };
}

/// Implements a structure that may be null, which a leading byte of -1 marks.
macro_rules! nullable {
    ($type:ty) => {
        impl super::Wire for Option<$type> {
            fn read(&mut self, from: &mut super::Reader) -> Result<(), super::Malformed> {
                *self = if from.value::<i8>()? < 0 { None } else { Some(from.value()?) };
                Ok(())
            }

            fn write(&self, to: &mut super::Writer) {
                to.put(&[if self.is_some() { 1 } else { 0xff }]);
                self.iter().for_each(|value| super::Wire::write(value, to));
            }
        }
    };
}
