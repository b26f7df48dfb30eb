//! All pointer casts of the C API: how objects pass to C and back.
//!
//! Each type says once, in [`Object`], how C owns it.

use std::ffi::{CStr, c_char, c_void};
use std::ptr::NonNull;
use std::slice;
use std::sync::Arc;

use super::failure::invalid_argument;
use crate::engine::Error;

/// A type that C may hold.
///
/// Its owner is a `Box`. The handle's owner is an `Arc`, because `redlock_free` may run while other threads are still
/// in a call: each call holds its own reference.
///
/// ```
/// # use std::sync::Arc;
/// # use redlock::ffi::{Object, redlock_lease_t, redlock_t};
/// fn boxed<T: Object<Owner = Box<T>>>() {}
/// fn shared<T: Object<Owner = Arc<T>>>() {}
/// boxed::<redlock_lease_t>();
/// shared::<redlock_t>();
/// ```
///
/// The compiler rejects a cast to the other owner:
///
/// ```compile_fail,E0271
/// # use redlock::ffi::{Object, redlock_t};
/// fn boxed<T: Object<Owner = Box<T>>>() {}
/// boxed::<redlock_t>();
/// ```
///
/// ```compile_fail,E0271
/// # use std::sync::Arc;
/// # use redlock::ffi::{Object, redlock_lease_t};
/// fn shared<T: Object<Owner = Arc<T>>>() {}
/// shared::<redlock_lease_t>();
/// ```
///
/// C programs may use an object from any thread, so a type that is bound to one thread is no object:
///
/// ```compile_fail,E0277
/// struct Local(std::rc::Rc<()>);
/// impl redlock::ffi::Object for Local {
///     type Owner = Box<Local>;
/// }
/// ```
pub trait Object: Send + Sync + 'static {
    /// `Box<Self>` or `Arc<Self>`.
    type Owner;
}

/// Passes ownership of an object to C, which returns it to [`take_from_c`].
pub(super) fn give_to_c<T: Object<Owner = Box<T>>>(object: T) -> *mut T {
    give_boxed_to_c(Box::new(object))
}

/// Like [`give_to_c`], for an object that is already boxed. Its address does not change, so pointers that C has
/// borrowed stay valid.
pub(super) fn give_boxed_to_c<T: Object<Owner = Box<T>>>(object: Box<T>) -> *mut T {
    Box::into_raw(object)
}

/// Takes ownership back from C; `None` for NULL.
///
/// # Safety
/// `pointer` is NULL or comes from [`give_to_c`] and is not used again.
pub(super) unsafe fn take_from_c<T: Object<Owner = Box<T>>>(pointer: *mut T) -> Option<Box<T>> {
    if pointer.is_null() {
        return None;
    }
    // SAFETY: `pointer` comes from `Box::into_raw` and is converted back only once.
    Some(unsafe { Box::from_raw(pointer) })
}

/// Passes a reference to a shared object to C, which returns it to [`take_shared_from_c`].
pub(super) fn give_shared_to_c<T: Object<Owner = Arc<T>>>(object: Arc<T>) -> *mut T {
    Arc::into_raw(object).cast_mut()
}

/// Takes back the reference that C holds; `None` for NULL.
///
/// # Safety
/// `pointer` is NULL or comes from [`give_shared_to_c`] and is not used again.
pub(super) unsafe fn take_shared_from_c<T: Object<Owner = Arc<T>>>(pointer: *mut T) -> Option<Arc<T>> {
    if pointer.is_null() {
        return None;
    }
    // SAFETY: `pointer` comes from `Arc::into_raw`, and that reference is converted back only once.
    Some(unsafe { Arc::from_raw(pointer) })
}

/// Creates another reference to a shared object that C holds.
///
/// # Safety
/// `pointer` is NULL or comes from [`give_shared_to_c`] and is not freed before this function returns.
pub(super) unsafe fn clone_shared<T: Object<Owner = Arc<T>>>(pointer: *const T, name: &str) -> Result<Arc<T>, Error> {
    if pointer.is_null() {
        return Err(null(name));
    }
    // SAFETY: `pointer` comes from `Arc::into_raw`, and the reference that C holds still exists.
    Ok(unsafe {
        Arc::increment_strong_count(pointer);
        Arc::from_raw(pointer)
    })
}

/// Borrows an object for a getter; `None` for NULL.
///
/// # Safety
/// `pointer` is NULL or a live object that no thread changes during `'a`. `'a` must end before the call from C returns.
pub(super) unsafe fn borrow_optional<'a, T: Object>(pointer: *const T) -> Option<&'a T> {
    // SAFETY: the caller guarantees that `pointer` is NULL or a live object.
    unsafe { pointer.as_ref() }
}

/// Borrows an object; NULL is an error.
///
/// # Safety
/// As for [`borrow_optional`].
pub(super) unsafe fn borrow<'a, T: Object>(pointer: *const T, name: &str) -> Result<&'a T, Error> {
    // SAFETY: the caller guarantees that `pointer` is NULL or a live object.
    unsafe { borrow_optional(pointer) }.ok_or_else(|| null(name))
}

/// Borrows an object mutably; NULL is an error.
///
/// # Safety
/// As for [`borrow_optional`], and no other thread uses the object during `'a`.
pub(super) unsafe fn borrow_mut<'a, T: Object>(pointer: *mut T, name: &str) -> Result<&'a mut T, Error> {
    // SAFETY: the caller guarantees that `pointer` is NULL, or a live object that no other thread uses.
    unsafe { pointer.as_mut() }.ok_or_else(|| null(name))
}

/// Borrows the bytes of a string; NULL is an error.
///
/// # Safety
/// `pointer` is NULL or a NUL-terminated string that does not change during `'a`.
pub(super) unsafe fn borrow_string<'a>(pointer: *const c_char, name: &str) -> Result<&'a [u8], Error> {
    // SAFETY: the caller guarantees that `pointer` is NULL or a C string.
    unsafe { borrow_optional_string(pointer) }.ok_or_else(|| null(name))
}

/// Borrows the bytes of a string; `None` for NULL.
///
/// # Safety
/// As for [`borrow_string`].
pub(super) unsafe fn borrow_optional_string<'a>(pointer: *const c_char) -> Option<&'a [u8]> {
    if pointer.is_null() {
        return None;
    }
    // SAFETY: `pointer` is not NULL, so the caller guarantees that it is a C string.
    Some(unsafe { CStr::from_ptr(pointer) }.to_bytes())
}

/// Borrows `length` bytes. NULL is an error unless `length` is 0.
///
/// # Safety
/// `pointer` is NULL or points to `length` bytes that do not change during `'a`.
pub(super) unsafe fn borrow_bytes<'a>(pointer: *const c_void, length: usize, name: &str) -> Result<&'a [u8], Error> {
    // SAFETY: the caller guarantees that `pointer` is NULL or points to `length` bytes.
    unsafe { borrow_slice(pointer.cast::<u8>(), length, name) }
}

/// Borrows `length` elements. NULL is an error unless `length` is 0.
///
/// # Safety
/// `pointer` is NULL or points to `length` elements that do not change during `'a`.
pub(super) unsafe fn borrow_slice<'a, T>(pointer: *const T, length: usize, name: &str) -> Result<&'a [T], Error> {
    if length == 0 {
        return Ok(&[]);
    }
    if pointer.is_null() {
        return Err(null(name));
    }
    // `from_raw_parts` allows at most `isize::MAX` bytes. A larger length is probably a -1 converted to size_t.
    if length > isize::MAX as usize / size_of::<T>().max(1) {
        return Err(too_many_error(name, length));
    }
    // SAFETY: `pointer` is not NULL, the size fits into `isize`, and the caller guarantees that the elements exist.
    Ok(unsafe { slice::from_raw_parts(pointer, length) })
}

/// An out parameter for a new object. Checked for NULL before any work begins.
pub(super) struct Out<T>(NonNull<*mut T>);

impl<T: Object> Out<T> {
    /// # Safety
    /// `place` is NULL or writable until the call from C returns.
    pub(super) unsafe fn new(place: *mut *mut T, name: &str) -> Result<Out<T>, Error> {
        NonNull::new(place).map(Out).ok_or_else(|| null(name))
    }

    /// Writes a pointer from [`give_to_c`] or [`give_shared_to_c`].
    pub(super) fn put(self, object: *mut T) {
        // SAFETY: the caller of `new` guarantees that the output is writable. `write` does not read the previous value,
        // which may be uninitialised.
        unsafe { self.0.write(object) }
    }
}

/// Writes a number unless `place` is NULL.
///
/// # Safety
/// `place` is NULL or writable.
pub(super) unsafe fn put_number<N: Copy>(place: *mut N, number: N) {
    if let Some(place) = NonNull::new(place) {
        // SAFETY: the caller guarantees that `place` is writable.
        unsafe { place.write(number) }
    }
}

/// Writes a text and a NUL. NULL and too little room are errors.
///
/// # Safety
/// `place` is NULL or points to `capacity` writable bytes that do not overlap `text`.
pub(super) unsafe fn put_text(place: *mut c_char, capacity: usize, text: &str, name: &str) -> Result<(), Error> {
    let place = NonNull::new(place.cast::<u8>()).ok_or_else(|| null(name))?;
    if text.len() >= capacity {
        return Err(invalid_argument(format!("{name} needs room for {} bytes", text.len() + 1)));
    }
    // SAFETY: both writes are within the bytes that the caller guarantees.
    unsafe {
        place.as_ptr().copy_from_nonoverlapping(text.as_ptr(), text.len());
        place.add(text.len()).write(0);
    }
    Ok(())
}

/// An output array of the caller, which receives pointers to new objects.
pub(super) struct OutArray<T> {
    first: *mut *mut T,
    capacity: usize,
    count: usize,
}

impl<T: Object> OutArray<T> {
    /// # Safety
    /// `first` is NULL or points to `capacity` elements that are writable until the call from C returns.
    pub(super) unsafe fn new(first: *mut *mut T, capacity: usize) -> Result<OutArray<T>, Error> {
        if first.is_null() && capacity > 0 {
            return Err(null("events"));
        }
        Ok(OutArray { first, capacity, count: 0 })
    }

    pub(super) fn is_full(&self) -> bool {
        self.count == self.capacity
    }

    /// Writes a pointer from [`give_to_c`] to the next free element. Panics if there is none.
    pub(super) fn put(&mut self, object: *mut T) {
        assert!(!self.is_full(), "the caller has asked");
        // SAFETY: `count` is below `capacity`, so the element is within the array that was passed to `new`.
        unsafe { self.first.add(self.count).write(object) }
        self.count += 1;
    }

    pub(super) fn count(&self) -> usize {
        self.count
    }
}

/// NUL-terminated bytes, for getters that return them.
#[derive(Debug)]
pub(super) struct NulTerminated(Box<[u8]>);

impl NulTerminated {
    pub(super) fn new(bytes: impl AsRef<[u8]>) -> NulTerminated {
        let bytes = bytes.as_ref();
        let mut terminated = Vec::with_capacity(bytes.len() + 1);
        terminated.extend_from_slice(bytes);
        terminated.push(0);
        NulTerminated(terminated.into())
    }

    pub(super) fn as_ptr(&self) -> *const c_char {
        self.0.as_ptr().cast()
    }

    /// Returns the pointer, and stores the length without the NUL unless `length` is NULL.
    ///
    /// # Safety
    /// `length` is NULL or writable.
    pub(super) unsafe fn as_ptr_and_length(&self, length: *mut usize) -> *const c_char {
        // SAFETY: `length` is NULL or writable.
        unsafe { put_number(length, self.0.len() - 1) };
        self.as_ptr()
    }
}

fn null(name: &str) -> Error {
    invalid_argument(format!("{name} is NULL"))
}

fn too_many_error(name: &str, length: usize) -> Error {
    invalid_argument(format!("{name} cannot have {length} elements"))
}

#[cfg(test)]
mod tests {
    use std::ptr::{null, null_mut};

    use super::*;

    struct Boxed(u32);
    struct Shared(u32);

    impl Object for Boxed {
        type Owner = Box<Boxed>;
    }

    impl Object for Shared {
        type Owner = Arc<Shared>;
    }

    #[test]
    fn an_object_comes_back_from_c_as_it_was_given() {
        let pointer = give_to_c(Boxed(7));
        // SAFETY: `pointer` comes from `give_to_c`, and is taken back once, after the borrows.
        unsafe {
            borrow_mut(pointer, "object").expect("not NULL").0 += 1;
            assert_eq!(borrow(pointer, "object").expect("not NULL").0, 8);
            assert_eq!(take_from_c(pointer).expect("not NULL").0, 8);
            assert!(take_from_c::<Boxed>(null_mut()).is_none());
            assert!(borrow(null::<Boxed>(), "object").is_err());
        }
    }

    #[test]
    fn a_shared_object_outlives_the_reference_of_c_while_a_call_uses_it() {
        let pointer = give_shared_to_c(Arc::new(Shared(7)));
        // SAFETY: `pointer` comes from `give_shared_to_c`, and has not been taken back yet.
        let in_call = unsafe { clone_shared(pointer, "rl") }.expect("not NULL");
        // SAFETY: `pointer` comes from `give_shared_to_c`, and is taken back only once.
        drop(unsafe { take_shared_from_c(pointer) });
        assert_eq!((in_call.0, Arc::strong_count(&in_call)), (7, 1));
    }

    #[test]
    fn outputs_are_written_where_c_wants_them_and_uninitialised_places_are_not_read() {
        let mut place = std::mem::MaybeUninit::<*mut Boxed>::uninit();
        let mut array = [std::mem::MaybeUninit::<*mut Boxed>::uninit(); 2];
        // SAFETY: the places are writable, and what is written is taken back once.
        unsafe {
            Out::new(place.as_mut_ptr(), "out").expect("not NULL").put(give_to_c(Boxed(1)));
            assert_eq!(take_from_c(place.assume_init()).expect("written").0, 1);
            assert!(Out::<Boxed>::new(null_mut(), "out").is_err());
            let mut places = OutArray::new(array.as_mut_ptr().cast::<*mut Boxed>(), 2).expect("not NULL");
            for number in 0..2 {
                places.put(give_to_c(Boxed(number)));
            }
            assert!(places.is_full());
            assert_eq!(array.map(|place| take_from_c(place.assume_init()).expect("written").0), [0, 1]);
        }
    }

    #[test]
    fn strings_and_lists_are_borrowed_as_long_as_c_says_they_are() {
        let terminated = NulTerminated::new("lock");
        let mut length = 0;
        let numbers = [1_u64, 2, 3];
        // SAFETY: each length is within its string or list, or is refused before any access.
        unsafe {
            assert_eq!(
                borrow_string(terminated.as_ptr_and_length(&raw mut length), "name").expect("not NULL"),
                b"lock"
            );
            assert_eq!(length, 4);
            assert_eq!(borrow_bytes(terminated.as_ptr().cast(), 2, "name").expect("not NULL"), b"lo");
            assert_eq!(borrow_slice(numbers.as_ptr(), 2, "numbers").expect("not NULL"), [1, 2]);
            assert!(borrow_slice(null::<u64>(), 0, "numbers").expect("none").is_empty());
            assert!(borrow_slice(null::<u64>(), 1, "numbers").is_err());
            assert!(borrow_slice(numbers.as_ptr(), usize::MAX, "numbers").is_err(), "a converted -1");
        }
    }
}
