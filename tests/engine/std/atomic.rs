//! The real atomics, with a point before each use where another thread may run.

use ::std::ops::Deref;
use ::std::sync::atomic as real;

pub use ::std::sync::atomic::{Ordering, fence};

use crate::thread::may_switch;

macro_rules! atomics {
    ($($name:ident($value:ty)),*) => {$(
        #[derive(Debug, Default)]
        pub struct $name(real::$name);

        impl $name {
            pub const fn new(value: $value) -> $name {
                $name(real::$name::new(value))
            }

            pub fn into_inner(self) -> $value {
                self.0.into_inner()
            }
        }

        impl From<$value> for $name {
            fn from(value: $value) -> $name {
                $name::new(value)
            }
        }

        impl Deref for $name {
            type Target = real::$name;

            fn deref(&self) -> &real::$name {
                may_switch();
                &self.0
            }
        }
    )*};
}

atomics!(AtomicBool(bool), AtomicI32(i32), AtomicI64(i64), AtomicU32(u32), AtomicU64(u64), AtomicUsize(usize));
