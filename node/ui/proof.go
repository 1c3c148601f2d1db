package ui

import (
	"cmp"
	"fmt"
	"net/http"
	"regexp"
	"strconv"
	"strings"

	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/operate"
	"github.com/bizra/bizra/sdk/wire"
)

// proof says how far a user can rely on a call or an entry.
type proof struct {
	Of          string // "call" or "entry"
	Region      string
	Machines    int // number of machines that keep the region's record
	Regions     int
	Attested    bool         // according to the read that returned the entry
	Certificate *certificate // the first that covers the entry
	Link        string       // address of the bundle
	Command     []piece
	Fetch       string // command that prints the federation document, if its file is not known
}

func (h *Handler) proofOf(q *request, entry *wire.Entry, path, of, id string) *proof {
	if q.state.err != nil {
		return nil
	}

	p := &proof{Of: of, Region: q.state.Region, Machines: len(q.state.Voters), Regions: len(q.state.Regions) + 1}
	p.Attested = entry.Finality == outcome.FinalityAttested
	if p.Certificate = h.certificateOf(q, entry.Index); p.Certificate == nil {
		return p
	}

	p.Link = path + "/" + id + "/proof"
	p.Command = splitCommand(
		"bizra verify "+of+"-"+id+".json --federation "+cmp.Or(h.cfg.Document, "federation.json"), "")
	if h.cfg.Document == "" {
		p.Fetch = strings.TrimSpace("bizra federation show --json " + q.logFlags)
	}
	return p
}

var notPlain = regexp.MustCompile(`[^A-Za-z0-9-]`)

// serveBundle sends the bundle of a call, an entry or a session. Anybody can check it offline.
func (h *Handler) serveBundle(w http.ResponseWriter, r *http.Request) {
	bundle, err := h.buildBundle(r)
	if err != nil {
		h.serve(w, r, func(*request) (*content, error) { return nil, err })
		return
	}
	one, _ := subjectOf(r)
	w.Header().Set("Content-Type", wire.MediaJSON)
	w.Header().Set("Content-Disposition", fmt.Sprintf(`attachment; filename="%s-%s.json"`,
		one, notPlain.ReplaceAllString(r.PathValue("id"), "_")))
	_, _ = w.Write(bundle) //nolint:gosec // JSON that the browser saves; an error means that the browser has disconnected
}

// buildBundle returns what `bizra bundle` saves.
func (h *Handler) buildBundle(r *http.Request) ([]byte, error) {
	q := h.newRequest(r)
	region := h.cfg.Region.WithToken(q.token)
	text, err := plainBundle(r, q, region)
	if err != nil {
		return nil, err
	}
	return operate.BundleWithArguments(r.Context(), region, text)
}

func plainBundle(r *http.Request, q *request, region *client.Client) ([]byte, error) {
	id := r.PathValue("id")
	switch one, _ := subjectOf(r); one {
	case "session":
		return region.SessionBundle(r.Context(), sessionID(r), false)
	case "call":
		c, err := q.calls.Get(r.Context(), id)
		if err != nil {
			return nil, err
		}

		// The proof of a model's response says more than the request's proof.
		return region.Bundle(r.Context(), cmp.Or(c.ResponseDigest, c.Digest), false)
	}

	e, err := region.Entry(r.Context(), id, q.token)
	if err != nil || e.Receipt == nil {
		return nil, cmp.Or(err, errNoPage)
	}
	return region.Bundle(r.Context(), strconv.FormatInt(e.Index, 10), false) // only an index finds a pruned entry
}
