//! `#[service]`: implements a trait of the API, and compiles much faster than `#[async_trait]`.
//!
//! `async_trait` gives each method `where` clauses on its lifetimes. Under those, rustc does not
//! reuse its proof that a type is `Send` (rust-lang/rust#87012), so it proves that for the whole
//! node again in each method. This macro moves each body into a method without such clauses.

use proc_macro::TokenStream;
use quote::{format_ident, quote};
use syn::{Error, FnArg, ImplItem, ImplItemFn, ItemImpl, ReturnType, parse_macro_input, parse_quote};

/// For an `impl` of a trait with `#[async_trait]`, whose methods take `&self` and owned arguments.
/// Clippy demands every method, since the default bodies only return an error.
#[proc_macro_attribute]
pub fn service(_: TokenStream, item: TokenStream) -> TokenStream {
    let mut block = parse_macro_input!(item as ItemImpl);
    let bodies: Result<Vec<_>, _> = block.items.iter_mut().map(take_body).collect();
    let own_type = &block.self_ty;
    bodies
        .map_or_else(
            Error::into_compile_error,
            |bodies| quote!(#[deny(clippy::missing_trait_methods)] #block impl #own_type { #(#bodies)* }),
        )
        .into()
}

/// Returns a method with the body of `item`, and lets `item` call it.
fn take_body(item: &mut ImplItem) -> Result<ImplItemFn, Error> {
    let ImplItem::Fn(method) = item else { return Err(Error::new_spanned(item, "expected a method")) };
    let ImplItemFn { attrs, sig, block, .. } = method.clone();
    let (Some(_), ReturnType::Type(_, output)) = (sig.asyncness, &sig.output) else {
        return Err(Error::new_spanned(&sig, "expected an async method with a result"));
    };
    let typed =
        sig.inputs.iter().filter_map(|input| if let FnArg::Typed(it) = input { Some(it) } else { None });
    let (patterns, types): (Vec<_>, Vec<_>) = typed.map(|it| (&it.pat, &it.ty)).unzip();
    let names: Vec<_> = (0..types.len()).map(|index| format_ident!("argument_{index}")).collect();
    let (name, inner, statements) = (&sig.ident, format_ident!("boxed_{}", sig.ident), &block.stmts);
    let future = quote!(::std::pin::Pin<Box<dyn Future<Output = #output> + Send + 'future>>);
    *method = parse_quote! {
        fn #name<'own, 'future>(&'own self, #(#names: #types),*) -> #future where 'own: 'future, Self: 'future {
            self.#inner(#(#names),*)
        }
    };
    Ok(parse_quote! {
        #(#attrs)*
        fn #inner<'future>(&'future self, #(#names: #types),*) -> #future {
            Box::pin(async move {
                #(let #patterns = #names;)*
                #(#statements)*
            })
        }
    })
}
