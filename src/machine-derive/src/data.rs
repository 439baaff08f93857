//! The implementation of `Data` that lets `quorate_machine::parts` reach the fields of a struct.

use proc_macro2::TokenStream;
use quote::quote;
use syn::DeriveInput;

use crate::{ENCODING, path_of_framework, separate_fields, serde_attributes};

/// serde's attributes with which decoding leaves a field at its default.
const SKIPPING: [&str; 2] = ["skip", "skip_deserializing"];

pub(crate) fn expand(input: &DeriveInput) -> syn::Result<TokenStream> {
    let machine = path_of_framework(&input.attrs)?;
    let name = &input.ident;
    let Some(fields) = separate_fields(input) else {
        let copy = copy_skipped_fields(input);
        return Ok(quote!(impl #machine::Data for #name { #copy }));
    };
    let support = quote!(#machine::derive_support);
    let members: Vec<_> = fields.members().collect();
    let probes: Vec<_> = fields
        .iter()
        .map(|field| {
            let ty = &field.ty;
            if serde_attributes(&field.attrs, &ENCODING).is_empty() {
                quote!(#support::Probe::<#ty>)
            } else {
                // A field's own encoding may need the whole value.
                quote!(<#support::Probe<#ty> as #support::NotData<#ty>>)
            }
        })
        .collect();
    // With `inline`, no code is generated for the many types that are never divided.
    Ok(quote! {
        #[allow(unused_qualifications, clippy::needless_question_mark)]
        const _: () = {
            use #support::NotData as _;
            // The import would be unused if all fields were `Data`.
            let _ = #support::Probe::<fn()>::absorb;

            #[automatically_derived]
            impl #machine::Data for #name {
                #[inline]
                fn slice(&self, cut: &mut #machine::parts::Cut<'_>) -> Self {
                    Self { #(#members: #probes::slice(&self.#members, cut),)* }
                }

                #[inline]
                fn absorb(&mut self, part: &Self) -> ::core::option::Option<u64> {
                    ::core::option::Option::Some(
                        #(#probes::absorb(&mut self.#members, &part.#members)?)+*
                    )
                }
            }
        };
    })
}

/// The method `copy_skipped_fields`, if a struct has such fields.
fn copy_skipped_fields(input: &DeriveInput) -> Option<TokenStream> {
    let syn::Data::Struct(data) = &input.data else {
        return None;
    };
    let fields = data.fields.iter().zip(data.fields.members());
    let skipped: Vec<_> = fields
        .filter(|(field, _)| !serde_attributes(&field.attrs, &SKIPPING).is_empty())
        .map(|(_, member)| member)
        .collect();
    (!skipped.is_empty()).then(|| {
        quote! {
            fn copy_skipped_fields(&mut self, from: &Self) {
                #(self.#skipped = ::core::clone::Clone::clone(from).#skipped;)*
            }
        }
    })
}
