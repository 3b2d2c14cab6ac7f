//! The cluster's side of enrolment.

use std::fs;
use std::sync::{Arc, Weak};

use quinn::{Connection, RecvStream, SendStream};
use ringhold_wire::counters::{Counters, bump};
use ringhold_wire::network::Network;
use ringhold_wire::tls::{
    self, AUTHORITY_NAME, Authority, Facts, Identity, JOIN_NAME, Role, SigningRequest, serial_of_pem,
};
use ringhold_wire::wire::{self, Close, ControlError, GREETING_DEADLINE, PEER_HELLO_BYTES_MAX, Protocol};
use tokio::time::timeout;

use super::PeerService;
use crate::enrol::{Certified, EnrolAnswer, EnrolRefused, EnrolRequest, Enrolment, answer, proof_of, refuse};
use crate::fault::{Fault, Served, control_fault};

/// Serves a connection whose first stream asks to enrol. The preamble has already been read.
pub(crate) async fn serve(
    network: &Arc<dyn Network>,
    identity: &Identity,
    service: &Weak<dyn PeerService>,
    connection: &Connection,
    (send, mut recv): (SendStream, RecvStream),
    counters: &Counters,
) -> Served {
    let request = match timeout(GREETING_DEADLINE, wire::receive_bytes(&mut recv, PEER_HELLO_BYTES_MAX)).await {
        Ok(request) => request.map_err(|e| control_fault(&e, counters))?,
        Err(_) => {
            bump(&counters.too_slow);
            return Err(Some(Fault::new(Close::TooSlow, "no request arrived in time")));
        }
    };
    match admit(&**network, identity, service, connection, &request).await {
        Ok(admitted) => {
            bump(&counters.enrolled);
            let with_key = admitted.authority_key.is_some();
            let [node, operator, client] =
                [&admitted.node, &admitted.operator, &admitted.client].map(|pem| serial_of_pem(pem));
            if let Some(service) = service.upgrade() {
                let token = tls::shown(connection).and_then(|certificate| Facts::of(&certificate));
                service.enrolled(Enrolment {
                    from: connection.remote_address(),
                    token: token.map(|token| hex::encode(token.serial_number())).unwrap_or_default(),
                    with_key,
                    node: node.clone(),
                    operator: operator.clone(),
                    client: client.clone(),
                });
            }
            tracing::info!(
                address = %connection.remote_address(),
                with_key,
                node,
                operator,
                client,
                "a node has enrolled with a join token and received certificates"
            );
            answer(connection, send, EnrolAnswer::Certified(admitted), counters).await;
            connection.close(Close::Done.code(), b"");
        }
        Err(refused) => {
            bump(&counters.refused_enrolments);
            refuse(connection, send, refused, counters).await;
        }
    }
    Ok(())
}

async fn admit(
    network: &dyn Network,
    identity: &Identity,
    service: &Weak<dyn PeerService>,
    connection: &Connection,
    request: &[u8],
) -> Result<Certified, EnrolRefused> {
    let invalid = |e: ControlError| EnrolRefused::Request(format!("the request is not valid: {e}"));
    if !tls::peer_bears(connection, JOIN_NAME) {
        return Err(EnrolRefused::NotAToken);
    }
    let shown =
        tls::shown(connection).and_then(|certificate| Facts::of(&certificate)).ok_or(EnrolRefused::NotAToken)?;
    Protocol::of_hello(request).map_err(invalid)?.check("the new node")?;
    // The TLS handshake accepts expired tokens, so that this refusal can report the clock that was used.
    let (now_s, not_before_s, not_after_s) = (network.wall_us() / 1_000_000, shown.not_before_s, shown.not_after_s);
    if !(not_before_s..=not_after_s).contains(&now_s) {
        return Err(EnrolRefused::OutOfTime { now_s, not_before_s, not_after_s });
    }
    let service = service.upgrade().ok_or(EnrolRefused::Stopping)?;
    let request: EnrolRequest = wire::decode(request).map_err(invalid)?;
    let key = ring::signature::UnparsedPublicKey::new(&ring::signature::ED25519, &request.public_key);
    key.verify(&proof_of(connection, &request.public_key), &request.proof)
        .map_err(|_| EnrolRefused::Request("the request is not signed with its own key".into()))?;
    if service.is_revoked(shown.serial_number()) {
        return Err(EnrolRefused::NotAccepted("it was revoked".into()));
    }
    let node = SigningRequest::for_key(Role::Node, hex::encode(request.public_key));
    let no_authority = |e: tls::Error| EnrolRefused::NoAuthority(e.to_string());
    let authority = Authority::of(identity);
    let wanted = vec![
        node,
        SigningRequest::for_key(Role::Operator, request.operator_key),
        SigningRequest::for_key(Role::Client, request.client_key),
    ];
    let (signed, authority_key) = match authority {
        Ok(authority) => {
            let signed: Result<Vec<_>, _> = wanted.iter().map(|one| authority.sign_request(one, network)).collect();
            let is_to_have_it = tls::peer_bears(connection, AUTHORITY_NAME);
            (signed.map_err(no_authority)?, is_to_have_it.then(|| authority.key_pem()))
        }
        // The authority's key is never fetched from another node.
        Err(why) if tls::peer_bears(connection, AUTHORITY_NAME) => {
            return Err(EnrolRefused::NoAuthority(format!(
                "{why}. The token is for a node that receives that key: join one that has it"
            )));
        }
        Err(why) => {
            let elsewhere = service.sign_elsewhere(wanted).await;
            (elsewhere.map_err(|other| EnrolRefused::NoAuthority(format!("{why}; {other}")))?, None)
        }
    };
    let [node, operator, client] = <[String; 3]>::try_from(signed)
        .map_err(|_| EnrolRefused::NoAuthority("the node that signs sent an unexpected response".into()))?;
    let authority = fs::read_to_string(&identity.files.ca).map_err(|e| EnrolRefused::NoAuthority(e.to_string()))?;
    let now_us = network.wall_us();
    // Consume the token last, so that nothing can fail afterwards.
    service.use_token(shown.serial, not_after_s * 1_000_000).await.map_err(EnrolRefused::NotAccepted)?;
    Ok(Certified { authority, authority_key, node, operator, client, now_us })
}
