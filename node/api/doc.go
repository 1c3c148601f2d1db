// Package api implements version 1 of the node's HTTP API.
//
// It guarantees that:
//   - Errors are problem documents (RFC 9457) that suggest a fix. Other responses are JSON, except the page /docs
//     and the ledger's tiles and checkpoint, which follow c2sp.org/tlog-tiles.
//   - A proof is reported as accepted only after the backend has returned its receipt.
//   - No request exceeds the limits in [Config].
//   - A panic aborts the request, not the node.
//
// The [Backend] makes all decisions about proofs. Each route requires a role, which comes from a login, a token, a
// libp2p key or the private socket. Submitting an operator's or approver's signed proof requires that role in addition
// to the signature. Payloads are shown only to readers and to their agent. The API uses HTTP/1.1, over TLS if the node
// has a certificate.
//
// net/http itself rejects malformed requests and oversized headers, in plain text. docs/reference/http.md is the
// reference for clients. openapi.json describes each endpoint; it is generated from the server's routes.
package api
