package api

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/registry"
	"github.com/bizra/bizra/node/auth"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/sdk/wire"
)

// What an agent sent goes only to readers and to that agent. A route for a lower role must ask [view.mayShow] before it
// returns any of it.

// viewer says whose entries the sender of a request may see. The zero value may see none.
type viewer struct {
	reader bool
	key    *[32]byte // the sender has proved that it holds this key
	status int       // of the refusal to treat the sender as a reader
	why    string
}

type viewerKey struct{}

// admitViewer authorizes a request to a route that shows parts of entries. A registered agent needs only its key for
// such a route.
func (s *Server) admitViewer(r *http.Request, rt *route) (*http.Request, error) {
	r, err := s.authorize(r, auth.Reader)
	who := viewer{reader: err == nil}
	if err != nil {
		f := failed(err)
		if f.Status != http.StatusUnauthorized && f.Status != http.StatusForbidden {
			return r, err
		}

		who.key = s.provenKey(r)
		who.status = f.Status
		who.why = f.Detail
		r, err = s.authorize(r, rt.role)
		if err != nil && !s.isAgent(r.Context(), who.key) {
			return r, err
		}
	}

	return r.WithContext(context.WithValue(r.Context(), viewerKey{}, who)), nil
}

// viewerOf identifies the sender of a request that its route has admitted already.
func (s *Server) viewerOf(r *http.Request) viewer {
	if _, err := s.authorize(r, auth.Reader); err == nil {
		return viewer{reader: true}
	}
	return viewer{key: s.provenKey(r)}
}

// provenKey returns the key that signed the request's token, else that of its libp2p peer, else nil.
func (s *Server) provenKey(r *http.Request) *[32]byte {
	if key, err := wire.CheckKeyToken(bearerToken(r), s.cfg.Origin, time.Now()); err == nil {
		return &key
	}
	if key := peerKey(r); key != nil {
		return (*[32]byte)(key)
	}
	return nil
}

func (s *Server) isAgent(ctx context.Context, key *[32]byte) bool {
	return key != nil && s.withView(ctx, Stale, func(v view) error {
		_, err := v.activeAgent(*key)
		return err
	}) == nil
}

// activeAgent returns the agent that may sign with a key now, or [fsm.ErrNotFound].
func (v view) activeAgent(key [32]byte) (*registry.Agent, error) {
	a, err := v.Registry().AgentByKey(key)
	if err == nil && (a.PublicKey != key || !a.ActiveAt(time.Now().UnixMilli())) {
		return nil, fsm.ErrNotFound
	}
	return a, err
}

// mayShow returns an error unless the request comes from a reader, or from the agent that signed an entry and is not
// revoked.
func (v view) mayShow(r *http.Request, index int64) error {
	who, _ := r.Context().Value(viewerKey{}).(viewer)
	return v.mayShowTo(who, index)
}

func (v view) mayShowTo(who viewer, index int64) error {
	if who.reader {
		return nil
	}
	if who.key != nil {
		e, err := v.Entry(index)
		if err != nil {
			return err
		}
		if e.Envelope != nil && e.Envelope.Sender.PublicKey == *who.key {
			if _, err := v.activeAgent(*who.key); !errors.Is(err, fsm.ErrNotFound) {
				return err
			}
		}
	}

	return who.refusal(fmt.Sprintf("Only readers and the agent that signed entry %d may see it. %s", index, provesKey))
}

const provesKey = "An agent proves its key with the option --key FILE, or through an SDK."

// refusal returns the error for a sender that is neither a reader nor the right agent.
func (who viewer) refusal(rule string) error {
	f := unauthorized("%s %s", rule, who.why)
	if who.status != http.StatusUnauthorized {
		return failf(http.StatusForbidden, "%s", f.Detail)
	}
	return f
}

// textFilter says which texts beside a proof a request may see. The agent that signed it gets only a provider's
// receipt, for an audit. One key serves many conversations and projects, and must not open their records and memories.
func (v view) textFilter(r *http.Request, proof *entry.Entry) (shows func(*attachment.Text) bool, _ error) {
	who, _ := r.Context().Value(viewerKey{}).(viewer)
	if who.reader {
		return func(*attachment.Text) bool { return true }, nil
	}
	if err := v.mayShow(r, proof.Index); err != nil {
		return nil, err
	}

	receipt, found := attachment.ParseDigest(proof.Envelope.Payload.Data.At("meta").At("receipt"))
	if !found {
		return nil, who.refusal("Only readers may see texts other than a provider's receipt, and this proof has none.")
	}
	return func(text *attachment.Text) bool { return text.Sum() == receipt.SHA256 }, nil
}
