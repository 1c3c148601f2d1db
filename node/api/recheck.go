package api

import (
	"context"
	"net/http"
	"slices"

	"github.com/bizra/bizra/node/internal/auth"
)

const recheckChunkBytes = 64 << 10 // a long response is written in chunks of this size, with a check before each

// recheckingWriter verifies the sender's credential again before each write, so that no stream or download outlives a
// token, a login or a role.
type recheckingWriter struct {
	http.ResponseWriter
	ctx    context.Context // of the request
	sender *auth.Principal
}

// Write implements [http.ResponseWriter].
func (w recheckingWriter) Write(data []byte) (written int, err error) {
	for chunk := range slices.Chunk(data, recheckChunkBytes) {
		if err := w.sender.Recheck(w.ctx); err != nil {
			return written, err
		}
		n, err := w.ResponseWriter.Write(chunk)
		written += n
		if err != nil {
			return written, err
		}
	}
	return written, nil
}

// Unwrap gives [http.ResponseController] access to the connection.
func (w recheckingWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }
