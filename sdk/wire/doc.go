// Package wire defines the request and response types, constants and limits of the HTTP API, version 1. [OpenAPI] is
// its machine-readable description.
//
// The main types are [Call] for a tool call, [Entry] for a ledger entry, [Status] for a node, and [Problem] for an
// error. Submitting a proof returns an [outcome.Receipt]. Decoders must ignore unknown JSON fields.
//
// Nodes and SDKs share this package so that neither imports the other. It performs no network I/O; for a client, see
// [github.com/bizra/bizra/sdk/go/client].
package wire

import _ "embed"

// OpenAPI is the OpenAPI description of the API. TestOpenAPI in node/api generates it from the routes and from this
// package's types and comments.
//
//go:embed openapi.json
var OpenAPI string
