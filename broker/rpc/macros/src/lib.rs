//! The attribute that brokers use instead of `#[tonic::async_trait]` to implement a gRPC service.
//!
//! `async_trait` gives each method bounds on its lifetimes. Under such bounds, the compiler does not
//! share its proof that a type is `Send`, so it walks all types of the broker again for each method.
//! Here the futures are boxed in methods without bounds, which the trait's methods only call.

use proc_macro2::TokenStream;
use quote::{format_ident, quote};
use syn::{Error, FnArg, ImplItem, ImplItemFn, ItemImpl, ReturnType, parse_macro_input};

/// Implements a trait that tonic has generated, from methods `async fn name(&self, request: R) -> T`.
#[proc_macro_attribute]
pub fn async_service(
    _arguments: proc_macro::TokenStream,
    item: proc_macro::TokenStream,
) -> proc_macro::TokenStream {
    let service = parse_macro_input!(item as ItemImpl);
    expand(service).unwrap_or_else(Error::into_compile_error).into()
}

fn expand(mut service: ItemImpl) -> syn::Result<TokenStream> {
    let Some((api, _)) = service.trait_.clone() else {
        return Err(Error::new_spanned(&service.self_ty, "expected `impl Trait for Type`"));
    };

    let mut declarations = TokenStream::new();
    let mut definitions = TokenStream::new();
    for item in &mut service.items {
        if let ImplItem::Fn(method) = item {
            let parts = split(method.clone())?;
            declarations.extend(parts.declarations);
            definitions.extend(parts.definitions);
            *item = ImplItem::Verbatim(parts.caller);
        }
    }

    // In a subtrait, the methods can name the service's streams as `Self::…`.
    let server = &service.self_ty;
    Ok(quote! {
        const _: () = {
            type Boxed<'a, T> = ::std::pin::Pin<Box<dyn ::std::future::Future<Output = T> + Send + 'a>>;

            trait Methods: #api { #declarations }
            impl Methods for #server { #definitions }
            #service
        };
    })
}

/// The code for one method of a service.
struct Parts {
    /// Signatures for the trait `Methods`.
    declarations: TokenStream,
    /// The method as it was written, and the method that boxes its future.
    definitions: TokenStream,
    /// The method of the service's trait.
    caller: TokenStream,
}

fn split(mut method: ImplItemFn) -> syn::Result<Parts> {
    let signature = method.sig.clone();
    let (Some(FnArg::Typed(request)), ReturnType::Type(_, response)) =
        (signature.inputs.last(), &signature.output)
    else {
        return Err(Error::new_spanned(&signature, "expected a request and a response"));
    };

    let request = &request.ty;
    let name = &signature.ident;
    let written = format_ident!("written_{name}");
    let boxed = format_ident!("boxed_{name}");
    method.sig.ident = written.clone();

    Ok(Parts {
        declarations: quote! {
            async fn #written(&self, request: #request) -> #response;
            fn #boxed(&self, request: #request) -> Boxed<'_, #response>;
        },
        definitions: quote! {
            #method

            fn #boxed(&self, request: #request) -> Boxed<'_, #response> {
                Box::pin(self.#written(request))
            }
        },
        caller: quote! {
            fn #name<'service, 'call>(&'service self, request: #request) -> Boxed<'call, #response>
            where
                'service: 'call,
                Self: 'call,
            {
                self.#boxed(request)
            }
        },
    })
}
