// Package api is a node's HTTP API, version 1.
//
// It promises:
//   - Errors are problem documents (RFC 9457) that say what to do. Other responses are JSON, except the page /docs
//     and the ledger's tiles and checkpoint, which have the forms of c2sp.org/tlog-tiles.
//   - A proof is reported as accepted only after the backend has returned its receipt.
//   - No request uses more than the limits of [Config].
//   - A panic ends the request, not the node.
//
// The [Backend] decides everything about proofs. Each route needs a role, which comes from a login, a token, a libp2p
// key or the private socket. What an operator or an approver signed needs that role besides the signature. Payloads are
// shown only to readers and to their agent. The API uses HTTP/1.1, over TLS if the node has a certificate.
//
// net/http itself refuses malformed requests and too long headers, in plain text. docs/reference/http.md is the
// reference for clients. openapi.json describes each endpoint; it is written from the routes that the server uses.
package api
