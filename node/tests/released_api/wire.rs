//! The released API of `meshgate_wire`.

#[rustfmt::skip]
fn items() {
    paths!(meshgate_wire:
        answers Commit CommitError head_id_from_proto head_id_to_proto key_from_proto key_to_proto Ed25519Signer
        HeadSigner LeaderKey LeaderVerifier SignError SignedHead VerifyError decode_head encode_head sign verify Leaf
        LeafChange LeafError leaf_hash DecodeError decode encode generation LimitError Snapshot leaf_bytes StreamError
        read_leaves write_leaves MAX_VALUE_BYTES MAX_KEY_BYTES MAX_LEAVES MAX_SNAPSHOT_BYTES);
    paths!(meshgate_wire::answers: parent is_meant route explain);
}

#[rustfmt::skip]
fn members() {
    fields!(meshgate_wire::Commit: head base changes);
    methods!(meshgate_wire::Commit: merge bytes to_proto from_proto);
    paths!(meshgate_wire::CommitError: Malformed Head Leaf);
    methods!(meshgate_wire::Ed25519Signer: from_pkcs8 public_key);
    trait_methods!(meshgate_wire::HeadSigner: certificate sign outdated);
    fields!(meshgate_wire::LeaderKey: epoch public_key node);
    trait_methods!(meshgate_wire::LeaderVerifier: leader_key);
    fields!(meshgate_wire::SignError: 0);
    methods!(meshgate_wire::SignedHead:
        from_parts head id roots head_bytes signature leader_certificate to_proto from_proto);
    paths!(meshgate_wire::VerifyError: Malformed Certificate Epoch Signature Features);
    variant_fields!(meshgate_wire::VerifyError, Epoch: certificate head);
    fields!(meshgate_wire::Leaf: value hash);
    methods!(meshgate_wire::Leaf: new);
    fields!(meshgate_wire::LeafChange: key value);
    methods!(meshgate_wire::LeafChange: to_proto from_proto check bytes);
    paths!(meshgate_wire::LeafError: ValueTooLarge KeyTooLarge);
    variant_fields!(meshgate_wire::LeafError, ValueTooLarge: key bytes);
    paths!(meshgate_wire::DecodeError: Malformed Needs TooLarge);
    paths!(meshgate_wire::LimitError: Leaves Bytes);
    methods!(meshgate_wire::Snapshot: roots apply from_changes diff get iter len is_empty bytes check_limits);
    paths!(meshgate_wire::StreamError: Io Leaf Limit);
}
