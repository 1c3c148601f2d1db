package api

import (
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"net/http"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/documents"
	"github.com/bizra/bizra/node/internal/auth"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
)

// viewRoute returns a GET route that responds with the JSON that read computes from one view of the state. It adds the
// consistency parameter.
func viewRoute[T any](
	s *Server, role auth.Role, path, summary string, read func(v view, a args) (T, error), params ...param,
) route {
	return get(role, path, summary, *new(T), func(r *http.Request, a args) (*reply, error) {
		return s.withViewInSlot(r.Context(), a.consistency(), func(_ context.Context, v view) (*reply, error) {
			return jsonReply(read(v, a))
		})
	}, append(params, consistency())...)
}

// localRoute returns a GET route that responds with this node's own information, so it has no consistency parameter.
func localRoute[T any](
	s *Server, role auth.Role, path, summary string, read func(ctx context.Context) (T, error),
) route {
	return get(role, path, summary, *new(T), func(r *http.Request, _ args) (*reply, error) {
		return s.runInSlot(r.Context(), func(ctx context.Context) (*reply, error) { return jsonReply(read(ctx)) })
	})
}

// withViewInSlot is [Server.replyFromView] in a request slot, and within the request timeout.
func (s *Server) withViewInSlot(
	ctx context.Context, c Consistency, read func(ctx context.Context, v view) (*reply, error),
) (*reply, error) {
	return s.runInSlot(ctx, func(ctx context.Context) (*reply, error) { return s.replyFromView(ctx, c, read) })
}

// view is a consistent view of the state, with the properties of its ledger that most handlers need.
type view struct {
	*fsm.View
	size        int64 // of the ledger, in entries
	first       int64 // index of the first entry that the node has not pruned
	generations documents.Generations
}

// withView calls read with a view of the state, and closes the view. It explains errors about pruned entries.
func withView(ctx context.Context, backend Backend, c Consistency, read func(v view) error) (err error) {
	state, err := backend.View(ctx, c)
	if err != nil {
		return fmt.Errorf("open a %v view: %w", c, err)
	}

	// The server survives a panic, and a view that stayed open would keep the node from replacing or closing its state.
	defer func() { err = cmp.Or(err, state.Close()) }()

	size, err1 := state.Ledger().Size()
	first, err2 := state.Ledger().First()
	generations, err3 := state.Documents().Generations()
	if err := cmp.Or(err1, err2, err3); err != nil {
		return err
	}

	v := view{View: state, size: size, first: first, generations: generations}
	return v.explainPruned(read(v))
}

// replyFromView calls read with one view of the state, after checking the request's generation. It adds the view's
// size, first entry and generation to the reply.
func (s *Server) replyFromView(
	ctx context.Context, c Consistency, read func(ctx context.Context, v view) (*reply, error),
) (rep *reply, err error) {
	err = withView(ctx, s.backend, c, func(v view) (err error) {
		if err := v.checkGeneration(ctx); err != nil {
			return err
		}
		rep, err = read(ctx, v)
		if err == nil {
			rep.applied = v.size
			rep.first = v.first
			rep.generation = v.generations.ID()
		}
		return err
	})
	return rep, err
}

// digest returns the path's ID as a digest.
func (a args) digest() (digest [32]byte) {
	pci.DecodeHex(digest[:], a[idParam]) // the route has checked its form
	return digest
}

// paginate converts the first page of a list, and returns the cursor of the next page. The caller fetches one item more
// than the limit, which shows that there is a next page. cursor then computes next from the last item of this page and
// the first one of that page. Otherwise, next is the zero value.
func paginate[T, Shown, Next any](
	list []T, a args, convert func(*T) Shown, cursor func(last, first *T) Next,
) (items []Shown, next Next) {
	limit := a.limit()
	if len(list) > limit {
		next = cursor(&list[limit-1], &list[limit])
		list = list[:limit]
	}
	items = make([]Shown, len(list))
	for i := range list {
		items[i] = convert(&list[i])
	}
	return items, next
}

// identity is the conversion for [paginate] that leaves an item unchanged.
func identity[T any](item *T) T { return *item }

// getPolicy handles GET /v1/policy. Anyone gets the hashes that a proof must name. Only senders with at least the agent
// role get the rules, because they contain host names and limits.
func (s *Server) getPolicy(r *http.Request, a args) (*reply, error) {
	who := principalOf(r)
	var authErr error
	if !who.NeedsNoCredential(auth.Agent) {
		authErr = s.authorizeViewer(r.Context(), who, auth.Agent)
	}
	if _, denied := errors.AsType[*auth.DeniedError](authErr); authErr != nil && !denied {
		return nil, authErr
	}

	return s.withViewInSlot(r.Context(), a.consistency(), func(_ context.Context, v view) (*reply, error) {
		policy, err := v.activePolicy()
		if err == nil && (authErr != nil || prefers(r, wire.PreferMinimal)) {
			policy.Constitution = nil
			policy.RegionRules = nil
		}
		return jsonReply(policy, err)
	})
}

// activePolicy returns the active constitution and the region's own rules, with their hashes.
func (v view) activePolicy() (*wire.Policy, error) {
	d, err := v.Document()
	if err != nil {
		return nil, err
	}

	var regionRules []byte
	if own := v.RegionRules(); own != nil {
		regionRules = own.Proof.Canonical()
	}

	return &wire.Policy{
		PolicyHash:     d.PolicyHash(),
		Federation:     d.Name,
		Region:         v.Region(),
		Document:       d.Version,
		DocumentDigest: fmt.Sprintf("%x", d.Digest()),
		Constitution:   d.CanonicalConstitution(),
		RegionRules:    regionRules,
	}, nil
}

// getFederation handles GET /v1/federation. It returns the active federation document.
func getFederation(v view, _ args) (*wire.Federation, error) {
	d, err := v.Document()
	if err != nil {
		return nil, err
	}
	return &wire.Federation{
		Federation: d.Name,
		Region:     v.Region(),
		Version:    d.Version,
		Digest:     hexOf(d.Digest()),
		PolicyHash: d.PolicyHash(),
		Document:   d.Canonical(),
	}, nil
}

func hexOf(hash [32]byte) string { return hex.EncodeToString(hash[:]) }

// listCertificates handles GET /v1/certificates. It returns a page of the certificates that cover more entries than the
// parameter after.
func listCertificates(v view, a args) (page wire.Certificates, err error) {
	page.FirstEntry = v.first
	first, err := v.CheckpointCovering(a.number(afterParam, 0) + 1)
	if err != nil {
		return page, err
	}

	list, err := v.CertificatesFrom(first, a.limit()+1)
	page.Certificates, page.Next = paginate(list, a,
		func(c *fsm.CertifiedCheckpoint) wire.Certificate {
			return wire.Certificate{Size: c.Checkpoint.Size, Note: string(c.Note)}
		},
		func(last, _ *fsm.CertifiedCheckpoint) *int64 { return &last.Checkpoint.Size })

	return page, err
}

// listPatterns handles GET /v1/patterns. It lists the patterns that the node stores, sorted by the number of children
// that report them, and then by impact.
func (s *Server) listPatterns(r *http.Request, a args) (*reply, error) {
	return s.runInSlot(r.Context(), func(ctx context.Context) (*reply, error) {
		from := a.number(fromParam, 0)
		all, err := s.backend.Patterns(ctx, wire.PatternFilter{Region: a["region"], Agent: a["agent"], Name: a["name"]},
			int(from), a.limit()+1)
		list, next := paginate(all, a, identity, func(_, _ *outcome.Pattern) *int64 {
			return new(from + int64(a.limit()))
		})
		return jsonReply(wire.Patterns{Patterns: list, Next: next}, err)
	})
}

func (s *Server) getPattern(r *http.Request, a args) (*reply, error) {
	return s.runInSlot(r.Context(), func(ctx context.Context) (*reply, error) {
		digest := a.digest()
		return jsonReply(s.backend.Pattern(ctx, digest))
	})
}

// getEvidence handles GET /v1/evidence/{id}. It returns the evidence that a region has signed conflicting checkpoints.
func getEvidence(v view, a args) (*wire.Evidence, error) {
	e, err := v.Attestation().Evidence(a[idParam])
	if errors.Is(err, fsm.ErrNotFound) {
		return nil, failf(http.StatusNotFound,
			"This node has no evidence against that region. Only voters store evidence.")
	} else if err != nil {
		return nil, err
	}
	encoded, err := e.Marshal()
	return &wire.Evidence{Region: a[idParam], Evidence: encoded}, err
}
