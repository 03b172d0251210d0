//! The `export!` macro, which generates an extension's entry points for both the native library and the
//! component.

/// Exports a type as the crate's extension.
///
/// Use `export!(MyFilter)` for a [`MessageFilter`](crate::MessageFilter), `export!(transform MyTransform)` for a
/// [`MessageTransform`](crate::MessageTransform), and `export!(lister MyLister)` for a
/// [`TopicLister`](crate::TopicLister). The crate must be a `cdylib`.
///
/// An artifact holds one class, so a crate and its dependencies can invoke this macro only once.
#[macro_export]
macro_rules! export {
    (lister $type:ty) => {
        $crate::__only_once!();

        #[cfg(target_family = "wasm")]
        const _: () = {
            use $crate::component as weir;

            static LISTER: weir::Lister<$type> = weir::Lister::new();

            $crate::__component_type!("component-type:weir:extension@1.0.0:lister-guest", weir::LISTER_GUEST);

            #[unsafe(export_name = "weir:extension/meta@1.0.0#describe")]
            extern "C" fn describe() -> *const u32 {
                weir::describe_lister::<$type>(env!("CARGO_PKG_VERSION"), "1.0")
            }
            #[unsafe(export_name = "weir:extension/meta@1.0.0#configure")]
            unsafe extern "C" fn configure(config: *const u8, len: usize) -> *const u32 {
                // SAFETY: called by the host, which passes a string.
                unsafe { LISTER.configure(weir::v1_0::IMPORTS, config, len) }
            }
            #[unsafe(export_name = "weir:extension/lister@1.0.0#answer")]
            unsafe extern "C" fn answer(request: *const u8, len: usize) -> *const u32 {
                // SAFETY: called by the host, which passes a string.
                unsafe { LISTER.answer(request, len) }
            }
        };

        #[cfg(not(target_family = "wasm"))]
        const _: () = {
            use $crate::native as weir;

            extern "C" fn describe() -> $crate::private::abi_stable::std_types::RString {
                weir::describe_lister::<$type>(env!("CARGO_PKG_VERSION"), "1.0")
            }
            $crate::__native_root!(
                v1_3,
                weir::v1_3::Root {
                    start: weir::start,
                    describe,
                    filter: weir::no_filter,
                    lister: weir::lister::<$type>,
                    transform: weir::no_transform,
                    start_tables: weir::start_tables,
                }
            );
        };
    };

    // A type would also match the filter `transform::Name`.
    (transform $($path:ident)::+) => {
        $crate::__only_once!();

        #[cfg(target_family = "wasm")]
        const _: () = {
            use $crate::component as weir;
            static TRANSFORM: weir::Transform<$($path)::+> = weir::Transform::new();
            $crate::__component_type!(
                "component-type:weir:extension@1.0.0:transform-guest",
                weir::TRANSFORM_GUEST
            );

            #[unsafe(export_name = "weir:extension/meta@1.0.0#describe")]
            extern "C" fn describe() -> *const u32 {
                weir::describe_transform::<$($path)::+>(env!("CARGO_PKG_VERSION"), "1.0")
            }

            #[unsafe(export_name = "weir:extension/meta@1.0.0#configure")]
            unsafe extern "C" fn configure(config: *const u8, len: usize) -> *const u32 {
                // SAFETY: called by the host, which passes a string.
                unsafe { TRANSFORM.configure(weir::v1_0::IMPORTS, config, len) }
            }

            #[unsafe(export_name = "weir:extension/transform@1.0.0#apply")]
            unsafe extern "C" fn apply(batch: *const u8, len: usize) -> *const u32 {
                // SAFETY: called by the host, which passes a batch.
                unsafe { TRANSFORM.apply(batch, len) }
            }
        };

        #[cfg(not(target_family = "wasm"))]
        const _: () = {
            use $crate::native as weir;
            extern "C" fn describe() -> $crate::private::abi_stable::std_types::RString {
                weir::describe_transform::<$($path)::+>(env!("CARGO_PKG_VERSION"), "1.2")
            }
            $crate::__native_root!(
                v1_3,
                weir::v1_3::Root {
                    start: weir::start,
                    describe,
                    filter: weir::no_filter,
                    lister: weir::no_lister,
                    transform: weir::transform::<$($path)::+>,
                    start_tables: weir::start_tables,
                }
            );
        };
    };
    (next_minor $type:ty) => {
        $crate::__filter_component!(
            $type,
            "1.1",
            "component-type:weir:extension@1.1.0:filter-guest",
            NEXT_FILTER_GUEST,
            v1_1,
            "weir:extension/meta@1.1.0#describe",
            "weir:extension/meta@1.1.0#configure",
            "weir:extension/filter@1.1.0#judge"
        );

        #[cfg(not(target_family = "wasm"))]
        const _: () = {
            use $crate::native as weir;

            extern "C" fn describe() -> $crate::private::abi_stable::std_types::RString {
                weir::describe_filter::<$type>(env!("CARGO_PKG_VERSION"), "1.1")
            }
            extern "C" fn authors() -> $crate::private::abi_stable::std_types::RString {
                env!("CARGO_PKG_AUTHORS").into()
            }
            $crate::__native_root!(
                v1_1,
                weir::v1_1::Root {
                    start: weir::start,
                    describe,
                    filter: weir::filter::<$type>,
                    lister: weir::no_lister,
                    authors,
                }
            );
        };
    };

    ($type:ty) => {
        $crate::__filter_component!(
            $type,
            "1.0",
            "component-type:weir:extension@1.0.0:filter-guest",
            FILTER_GUEST,
            v1_0,
            "weir:extension/meta@1.0.0#describe",
            "weir:extension/meta@1.0.0#configure",
            "weir:extension/filter@1.0.0#judge"
        );

        #[cfg(not(target_family = "wasm"))]
        const _: () = {
            use $crate::native as weir;

            extern "C" fn describe() -> $crate::private::abi_stable::std_types::RString {
                weir::describe_filter::<$type>(env!("CARGO_PKG_VERSION"), "1.0")
            }
            $crate::__native_root!(
                v1_3,
                weir::v1_3::Root {
                    start: weir::start,
                    describe,
                    filter: weir::filter::<$type>,
                    lister: weir::no_lister,
                    transform: weir::no_transform,
                    start_tables: weir::start_tables,
                }
            );
        };
    };
}

/// Makes a second `export!` in any module of a crate fail with a name that explains why.
#[doc(hidden)]
#[macro_export]
macro_rules! __only_once {
    () => {
        #[doc(hidden)]
        #[macro_export]
        macro_rules! an_artifact_holds_one_class_so_call_export_only_once {
            () => {};
        }
    };
}

/// Generates a filter component's exports for one minor version.
#[doc(hidden)]
#[macro_export]
macro_rules! __filter_component {
    (
        $type:ty, $contract:literal, $section:literal, $world:ident, $minor:ident,
        $describe:literal, $configure:literal, $judge:literal
    ) => {
        $crate::__only_once!();

        #[cfg(target_family = "wasm")]
        const _: () = {
            use $crate::component as weir;

            static FILTER: weir::Filter<$type> = weir::Filter::new();

            $crate::__component_type!($section, weir::$world);

            #[unsafe(export_name = $describe)]
            extern "C" fn describe() -> *const u32 {
                weir::describe_filter::<$type>(env!("CARGO_PKG_VERSION"), $contract)
            }
            #[unsafe(export_name = $configure)]
            unsafe extern "C" fn configure(config: *const u8, len: usize) -> *const u32 {
                // SAFETY: called by the host, which passes a string.
                unsafe { FILTER.configure(weir::$minor::IMPORTS, config, len) }
            }
            #[unsafe(export_name = $judge)]
            unsafe extern "C" fn judge(batch: *const u8, len: usize) -> *const u32 {
                // SAFETY: called by the host, which passes a batch.
                unsafe { FILTER.judge(batch, len) }
            }
        };
    };
}

/// Generates the custom section that tells the linker which component type to build. It must be in the
/// author's crate; in this crate, the linker would drop it with the otherwise unused object file.
#[doc(hidden)]
#[macro_export]
macro_rules! __component_type {
    ($section:literal, $world:expr) => {
        #[used]
        #[unsafe(link_section = $section)]
        static COMPONENT_TYPE: [u8; $world.len()] = {
            let mut bytes = [0; $world.len()];
            let mut i = 0;
            while i < bytes.len() {
                bytes[i] = $world[i];
                i += 1;
            }
            bytes
        };
    };
}

/// Generates a native library's root module and the static through which the host finds it. This is
/// equivalent to `#[export_root_module]`, but the author's crate does not need to depend on `abi_stable`.
#[doc(hidden)]
#[macro_export]
macro_rules! __native_root {
    ($minor:ident, $root:expr) => {
        use $crate::private::abi_stable::library::{
            __call_root_module_loader, CheckTypeLayout, LibHeader, RootModuleResult,
        };
        use $crate::private::abi_stable::prefix_type::PrefixTypeTrait as _;
        use $crate::private::abi_stable::std_types::RBoxError;

        fn root() -> ::core::result::Result<weir::$minor::RootRef, RBoxError> {
            // A compile error would fail every build of a workspace whose profile aborts.
            if cfg!(panic = "abort") {
                return ::core::result::Result::Err(RBoxError::from_fmt(
                    "a native extension must unwind on panic: build it with `weir build --native` or panic = \"unwind\"",
                ));
            }
            weir::constructed();
            ::core::result::Result::Ok($root.leak_into_prefix())
        }
        extern "C" fn erased_root() -> RootModuleResult {
            __call_root_module_loader(root)
        }
        // SAFETY: the constructor returns a root module of the type that the header declares.
        #[unsafe(no_mangle)]
        static _1as_0lib_1header_0root_bmodule_bloader: LibHeader = unsafe {
            LibHeader::from_constructor::<weir::$minor::RootRef>(erased_root, CheckTypeLayout::Yes)
        };
    };
}
