// Package wire defines the request and response types, constants and limits of the HTTP API, version 1. [OpenAPI] is
// its machine-readable description.
//
// The main types are [Call] for a tool call, [Entry] for a ledger entry, [Status] for a node, and [Problem] for an
// error. A submitted proof gets an [outcome.Receipt]. Decoders must ignore JSON fields that they do not know.
//
// Nodes and SDKs share this package, so that neither imports the other. It sends nothing:
// [github.com/bizra/bizra/sdk/go/client] is the client.
package wire

import _ "embed"

// OpenAPI describes the API. TestOpenAPI in node/api creates it from the routes, and from the types of this package
// with their comments.
//
//go:embed openapi.json
var OpenAPI string
