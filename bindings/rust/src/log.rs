//! The macro that logs through `tracing`, if that feature is enabled.

/// Emits an event at this level. `lock = NAME` before the message adds the lock name as a field. Without the feature
/// `tracing`, the arguments are only type-checked.
macro_rules! log {
    ($level:ident, lock = $name:expr, $($message:tt)+) => {{
        #[cfg(feature = "tracing")]
        tracing::$level!(target: "libredlock", lock = &*String::from_utf8_lossy($name), $($message)+);
        #[cfg(not(feature = "tracing"))]
        if false {
            let _ = (String::from_utf8_lossy($name), format_args!($($message)+));
        }
    }};
    ($level:ident, $($message:tt)+) => {{
        #[cfg(feature = "tracing")]
        tracing::$level!(target: "libredlock", $($message)+);
        #[cfg(not(feature = "tracing"))]
        if false {
            let _ = format_args!($($message)+);
        }
    }};
}

pub(crate) use log;
