package ui

import (
	"cmp"
	"net/http"
	"regexp"

	"github.com/bizra/bizra/sdk/wire"
)

// bundlePath keeps a link from making the script fetch anything but a bundle of this server.
var bundlePath = regexp.MustCompile(`^(/(calls|ledger|sessions)/[\w.~-]+/proof)?$`)

// showVerify shows the page on which the browser verifies a bundle. static/verifier.js is built from sdk/typescript.
func (h *Handler) showVerify(q *request) (*content, error) {
	bundle := q.URL.Query().Get("bundle")
	if !bundlePath.MatchString(bundle) {
		return nil, errNoPage
	}
	return &content{
		page:  "verify",
		title: "Verify",
		data:  struct{ Bundle, Document string }{bundle, cmp.Or(h.cfg.Document, "federation.json")},
	}, nil
}

func (h *Handler) serveFederationDocument(w http.ResponseWriter, r *http.Request) {
	f, err := h.cfg.Region.Federation(r.Context())
	if err != nil {
		h.serve(w, r, func(*request) (*content, error) { return nil, err })
		return
	}
	w.Header().Set("Content-Type", wire.MediaJSON)
	_, _ = w.Write(f.Document) // an error means that the browser has disconnected
}
