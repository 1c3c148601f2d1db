// Package wire has the types, names and limits of the HTTP API, version 1, and its description in OpenAPI.
//
// Nodes and SDKs share it, so that neither imports the other. A reader ignores JSON fields that it does not know.
// The package sends nothing: sdk/go/client is the client, and node/api is the server.
package wire

import _ "embed"

// OpenAPI describes the API. TestOpenAPI in node/api creates it from the routes, and from the types of this package
// with their comments.
//
//go:embed openapi.json
var OpenAPI string
