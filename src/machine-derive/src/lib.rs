//! The macro `#[derive(Durable)]`. The trait `quorate_machine::Durable` says what it is for.
//!
//! For `struct Disk { term: u64, log: Seq<Entry> }`, the macro declares an enum with a variant for
//! each field, and passes each change of a field to the type of that field:
//!
//! ```text
//! enum Change { term(NewValue<u64>), log(SeqChange<Entry>), .. }
//! ```
//!
//! A macro sees only how a type is spelled. So it leaves it to the compiler to find out whether a
//! field is `Durable` itself: see `quorate_machine::derive_support`.

mod data;

use proc_macro2::{Group, Span, TokenStream, TokenTree};
use quote::{ToTokens as _, format_ident, quote, quote_spanned};
use syn::punctuated::Punctuated;
use syn::spanned::Spanned as _;
use syn::{
    Attribute, Data, DeriveInput, Field, Fields, Generics, Ident, Meta, Path, Token, Type,
    parse_quote,
};

/// serde's attributes with which a struct is not stored as the sum of its fields.
const RESHAPING: [&str; 6] = [
    "from",
    "try_from",
    "into",
    "skip",
    "skip_serializing",
    "skip_deserializing",
];
/// serde's attributes that give a field an encoding of its own, which needs the whole value.
const ENCODING: [&str; 3] = ["with", "serialize_with", "deserialize_with"];
/// serde's attributes that say under which names a field is stored.
const NAMING: [&str; 2] = ["rename", "alias"];

/// Implements the trait `Durable`, field by field. `state!` does this for each type that it
/// declares, so only a type with its own derives needs this macro.
///
/// The name `quorate_machine` must be in scope. If the framework has another path, give it as in
/// `#[durable(crate = quorate::machine)]`.
#[proc_macro_derive(Durable, attributes(durable))]
pub fn derive_durable(input: proc_macro::TokenStream) -> proc_macro::TokenStream {
    syn::parse(input)
        .and_then(|input| expand(&input))
        .unwrap_or_else(syn::Error::into_compile_error)
        .into()
}

/// Implements the trait `Data` for a type of `state!`.
#[doc(hidden)]
#[proc_macro_derive(DataByFields, attributes(durable))]
pub fn derive_data(input: proc_macro::TokenStream) -> proc_macro::TokenStream {
    syn::parse(input)
        .and_then(|input| data::expand(&input))
        .unwrap_or_else(syn::Error::into_compile_error)
        .into()
}

fn expand(input: &DeriveInput) -> syn::Result<TokenStream> {
    let machine = path_of_framework(&input.attrs)?;
    let name = &input.ident;
    let generics = bounded_by_value(&input.generics, &machine);
    let (parameters, arguments, bounds) = generics.split_for_impl();
    let predicates = bounds.into_iter().flat_map(|clause| &clause.predicates);
    // `state!` also declares messages, which have no default. A false bound is an error, but with
    // `for<..>` it only keeps the implementation from applying.
    let header = quote! {
        #[automatically_derived]
        impl #parameters #machine::Durable for #name #arguments
        where #(#predicates,)* for<'any> Self: ::core::default::Default
    };
    let Some(fields) = separate_fields(input) else {
        return Ok(quote! { #header { #machine::written_whole!(); } });
    };

    let mut variants = Vec::new();
    let mut comparisons = Vec::new();
    let mut arms = Vec::new();
    for (field, member) in fields.iter().zip(fields.members()) {
        let variant = field
            .ident
            .clone()
            .unwrap_or_else(|| format_ident!("_{}", member));
        let ty = replace_self(field.ty.to_token_stream(), &quote!(#name #arguments));
        let naming = serde_attributes(&field.attrs, &NAMING);
        let is_durable = is_durable(field, &ty, input, &machine)?;
        // If the type lacks a trait, the compiler is to point at the field.
        let span = field.ty.span().resolved_at(Span::call_site());
        let part = quote_spanned!(span=> <#ty as #machine::derive_support::Field<#is_durable>>);
        let encoding = serde_attributes(&field.attrs, &ENCODING);
        if encoding.is_empty() {
            variants.push(quote!(#(#[serde(#naming)])* #variant(#part::Change)));
            comparisons.push(quote! {
                for change in #part::changes_since(&self.#member, &older.#member) {
                    changes.push(__Change::#variant(change));
                }
            });
            arms.push(
                quote!(__Change::#variant(change) => #part::apply(&mut self.#member, change)),
            );
        } else {
            // A field's own encoding takes the bare value, so the variant itself is the `NewValue`.
            variants.push(quote! {
                #(#[serde(#naming)])*
                #variant { #[serde(rename = "(whole)")] #(#[serde(#encoding)])* value: #ty }
            });
            comparisons.push(quote! {
                let [new, old] = [self, older].map(|state| __Change::#variant {
                    value: ::core::clone::Clone::clone(&state.#member),
                });
                if !#machine::encoding::is_identical::<Self::Change>(&new, &old) {
                    changes.push(new);
                }
            });
            arms.push(quote!(__Change::#variant { value } => self.#member = value));
        }
    }
    let vec = quote!(#machine::derive_support::Vec);
    Ok(quote! {
        #[allow(non_camel_case_types, private_interfaces, unused_qualifications)]
        const _: () = {
            use #machine::derive_support::NotDurable as _;
            use #machine::derive_support::alias::__quorate_serde;
            // The import would be unused if all fields were durable.
            let _ = #machine::derive_support::Probe::<fn()>::IS_DURABLE;

            #[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
            #[derive(#machine::derive_support::Serialize, #machine::derive_support::Deserialize)]
            #[serde(crate = "__quorate_serde", bound = "", rename = "Change")]
            pub enum __Change #parameters #bounds {
                #(#variants,)*
                #[serde(rename = "(whole)")]
                __Whole(#machine::derive_support::OldValue<#name #arguments>),
            }

            #header {
                type Change = __Change #arguments;

                fn changes_since(&self, older: &Self) -> #vec<Self::Change> {
                    let mut changes = #vec::new();
                    #(#comparisons)*
                    changes
                }

                fn apply(&mut self, change: Self::Change) {
                    match change {
                        #(#arms,)*
                        __Change::__Whole(old) => *self = *old.0,
                    }
                }
            }
        };
    })
}

/// These generics, with the bound `Value` on each type.
fn bounded_by_value(generics: &Generics, machine: &Path) -> Generics {
    let mut bounded = generics.clone();
    for parameter in generics.type_params() {
        let parameter = &parameter.ident;
        let bounds = &mut bounded.make_where_clause().predicates;
        bounds.push(parse_quote!(#parameter: #machine::Value));
    }
    bounded
}

/// A constant that is true if the field yields its own changes, and false if it is written whole.
fn is_durable(
    field: &Field,
    ty: &TokenStream,
    input: &DeriveInput,
    machine: &Path,
) -> syn::Result<TokenStream> {
    Ok(if is_marked_as_nested(&field.attrs)? {
        quote!(true)
    } else if is_generic(ty.clone(), input) {
        // A constant in a type cannot depend on a parameter, so here the spelling must do.
        is_collection(&field.ty).to_token_stream()
    } else {
        quote!({ #machine::derive_support::Probe::<#ty>::IS_DURABLE })
    })
}

fn path_of_framework(attributes: &[Attribute]) -> syn::Result<Path> {
    let mut path = parse_quote!(quorate_machine);
    for attribute in attributes
        .iter()
        .filter(|attribute| attribute.path().is_ident("durable"))
    {
        attribute.parse_nested_meta(|option| {
            if !option.path.is_ident("crate") {
                return Err(option.error("the only option is `crate = PATH`"));
            }
            path = option.value()?.parse()?;
            Ok(())
        })?;
    }
    Ok(path)
}

fn is_marked_as_nested(attributes: &[Attribute]) -> syn::Result<bool> {
    let Some(attribute) = attributes
        .iter()
        .find(|attribute| attribute.path().is_ident("durable"))
    else {
        return Ok(false);
    };
    let option: Ident = attribute.parse_args()?;
    if option != "nested" {
        return Err(syn::Error::new(
            option.span(),
            "a field's only option is `nested`",
        ));
    }
    Ok(true)
}

/// The fields that are stored one by one, or `None` if the type is stored as a whole.
fn separate_fields(input: &DeriveInput) -> Option<&Fields> {
    let Data::Struct(data) = &input.data else {
        return None;
    };
    let reshapes = |attributes| !serde_attributes(attributes, &RESHAPING).is_empty();
    let is_reshaped =
        reshapes(&input.attrs) || data.fields.iter().any(|field| reshapes(&field.attrs));
    // No reference to a field of a packed struct is allowed.
    let may_be_packed = input
        .attrs
        .iter()
        .any(|attribute| attribute.path().is_ident("repr"));
    (!is_reshaped && !may_be_packed && !data.fields.is_empty()).then_some(&data.fields)
}

/// The options in `#[serde(..)]` that have one of these names. serde reports any malformed ones.
fn serde_attributes(attributes: &[Attribute], names: &[&str]) -> Vec<Meta> {
    attributes
        .iter()
        .filter(|attribute| attribute.path().is_ident("serde"))
        .flat_map(|attribute| {
            attribute.parse_args_with(Punctuated::<Meta, Token![,]>::parse_terminated)
        })
        .flatten()
        .filter(|option| names.iter().any(|name| option.path().is_ident(name)))
        .collect()
}

/// Inside the enum of changes, `Self` would mean that enum, and no longer the struct.
fn replace_self(ty: TokenStream, name: &TokenStream) -> TokenStream {
    let replace = |token| match token {
        TokenTree::Ident(word) if word == "Self" => name.clone(),
        TokenTree::Group(group) => {
            Group::new(group.delimiter(), replace_self(group.stream(), name)).to_token_stream()
        }
        TokenTree::Ident(_) | TokenTree::Punct(_) | TokenTree::Literal(_) => token.into(),
    };
    ty.into_iter().map(replace).collect()
}

/// True if a field's type names a generic parameter of its struct.
fn is_generic(ty: TokenStream, input: &DeriveInput) -> bool {
    let is_parameter = |word: &Ident| {
        input
            .generics
            .type_params()
            .any(|parameter| parameter.ident == *word)
            || input
                .generics
                .const_params()
                .any(|parameter| parameter.ident == *word)
    };
    ty.into_iter().any(|token| match token {
        TokenTree::Ident(word) => is_parameter(&word),
        TokenTree::Group(group) => is_generic(group.stream(), input),
        TokenTree::Punct(_) | TokenTree::Literal(_) => false,
    })
}

fn is_collection(ty: &Type) -> bool {
    let Type::Path(ty) = ty else {
        return false;
    };
    let last = ty.path.segments.last();
    last.is_some_and(|segment| segment.ident == "Map" || segment.ident == "Seq")
}
