package api

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/children"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/node/anchor"
	"github.com/bizra/bizra/node/internal/auth"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/merkle"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
)

const (
	childParam    = "child"
	regionParam   = "region"
	haveParam     = "have"
	pendingParam  = "pending"
	patternsParam = "patterns"
)

var pendingPattern = regexp.MustCompile(fmt.Sprintf(`^[0-9]{1,16}(,[0-9]{1,16}){0,%d}$`, wire.PendingAnchorsMax-1))

// errNotAtRoot means that no chain of anchors covers an entry yet.
var errNotAtRoot = errors.New("not at the root")

func (s *Server) treeRoutes() []route {
	return []route{
		get(auth.Agent, "/v1/tree", "Get the region's parent and its children, sorted by name", wire.Tree{},
			s.getTree, afterCursor(), pageLimit(), consistency()),
		get(auth.Anonymous, "/v1/tree/{child}/{region}",
			"Get the last anchor and latest chain of a child region, using a token signed with "+
				"its cosign key", wire.Link{},
			s.getChildAnchor,
			param{in: inPath, name: childParam, description: "Name under which the child is registered"},
			param{in: inPath, name: regionParam, description: "A region of the child"},
			numberParam(haveParam, "Return a chain only if it covers more than this many of the region's entries",
				numberMax),
			numberParam(patternsParam,
				"Set to 1 to include this federation's patterns and the IDs of the patterns that the "+
					"region has reported", 1),
			withPattern(param{
				in:          inQuery,
				name:        pendingParam,
				description: "Comma-separated indexes of the region's earlier anchors that have no chain yet",
			}, pendingPattern,
				fmt.Sprintf("at most %d comma-separated numbers",
					wire.PendingAnchorsMax)), consistency()).
			withErrors(http.StatusUnauthorized, http.StatusForbidden),
	}
}

// withAnchorStatus calls read with a view and the region's anchor status, and returns its result as JSON. It gets the
// status before it opens the view, because that may take a request to another node.
func (s *Server) withAnchorStatus(
	r *http.Request, a args, read func(view, *anchor.Status) (any, error),
) (*reply, error) {
	return s.runInSlot(r.Context(), func(ctx context.Context) (*reply, error) {
		anchorStatus, err := s.backend.AnchorStatus(ctx)
		if err != nil {
			return nil, err
		}
		return s.replyFromView(ctx, a.consistency(), func(_ context.Context, v view) (*reply, error) {
			return jsonReply(read(v, anchorStatus))
		})
	})
}

// getTree handles GET /v1/tree. It returns the region's parent and a page of its children.
func (s *Server) getTree(r *http.Request, a args) (*reply, error) {
	return s.withAnchorStatus(r, a, func(v view, anchorStatus *anchor.Status) (any, error) {
		doc, err := v.Document()
		if err != nil {
			return nil, err
		}
		t := wire.Tree{OriginLine: doc.OriginLine(v.Region()), Parent: anchorStatus.Parent}
		list, err := v.Children().List(a[afterParam], a.limit()+1)
		t.Children, t.Next = paginate(list, a, toWireChild, func(last, _ *children.Child) string { return last.Name })
		return t, err
	})
}

func toWireChild(c *children.Child) wire.Child {
	shown := wire.Child{
		Name:           c.Name,
		Federation:     c.Federation,
		Document:       c.Document,
		DocumentDigest: hexOf(c.DocumentDigest),
		Removed:        c.Removed,
		Anchors:        []wire.Anchor{},
	}

	for i := range c.Regions {
		if a := &c.Regions[i].Anchor; a.Size > 0 {
			shown.Anchors = append(shown.Anchors, toWireAnchor(a))
		}
	}

	return shown
}

func toWireAnchor(a *children.Anchor) wire.Anchor {
	return wire.Anchor{
		OriginLine: a.OriginLine,
		Size:       a.Size,
		Root:       hexOf(a.Root),
		Index:      a.Index,
		Time:       outcome.Time(a.TimeMillis),
	}
}

// getChildAnchor handles GET /v1/tree/{child}/{region}, which a child region calls with a key token of its cosign key.
// It returns that region's last anchor and, if there is a new one, a chain of anchors from the root. On request, it
// adds this federation's patterns.
func (s *Server) getChildAnchor(r *http.Request, a args) (*reply, error) {
	key := principalOf(r).Key()
	if key == nil {
		return nil, unauthorized("This request requires a key token for %s, signed with the child region's "+
			"cosign key. Check the clocks on both machines.",
			s.cfg.OriginLine)
	}

	return s.withAnchorStatus(r, a, func(v view, anchorStatus *anchor.Status) (any, error) {
		child, last, err := v.authorizeChildRegion(a[childParam], a[regionParam], *key)
		if err != nil {
			return nil, err
		}

		link := wire.Link{Document: child.Document, Anchor: toWireAnchor(last), Lineage: anchorStatus.Lineage}
		if have := a.number(haveParam, 0); last.Size > have {
			link.Chain, err = v.anchorChain(anchorStatus, child.Name, last, a[pendingParam], have)
		}
		if err == nil && a.number(patternsParam, 0) == 1 {
			link.Patterns = s.backend.PatternsForChildren()
			link.Reported, err = v.Patterns().Reported(child.Name, a[regionParam])
		}
		return link, err
	})
}

// authorizeChildRegion returns a registered child and the last anchor of one of its regions. It returns status 403 with
// the cause unless key is that region's cosign key.
func (v view) authorizeChildRegion(name, region string, key [32]byte) (*children.Child, *children.Anchor, error) {
	child, err := v.Children().Get(name)
	switch {
	case errors.Is(err, fsm.ErrNotFound):
		return nil, nil, failf(http.StatusForbidden,
			"Child %q is not registered in region %s. Ask an operator of that region to run `bizra "+
				"federation child add DOCUMENT` on one of its nodes.",
			format.Truncate(name, 64), v.Region())
	case err != nil:
		return nil, nil, err
	case child.Removed:
		return nil, nil, failf(http.StatusForbidden,
			"Child %q was removed by an operator. Register it under a new name with `bizra federation child add`, "+
				"and set --parent-name.",
			name)
	}

	at := slices.IndexFunc(child.Regions, func(r children.Region) bool { return r.Name == region })
	if at < 0 && len(child.Regions) == children.RegionsEverMax {
		return nil, nil, failf(http.StatusForbidden,
			"Only the first %d regions of child %q can anchor, and region %q is not one of them. "+
				"Register the child under a new name with `bizra federation child add`, and set --parent-name.",
			children.RegionsEverMax, name, format.Truncate(region, 64))
	}
	if at < 0 || !v.Children().HasKey(name, region, key) {
		f := failf(http.StatusForbidden,
			"Version %d of the federation document of child %q does not list this cosign key for region %q. "+
				"Check --parent-name. After a key change, a listed region must send the next version.",
			child.Document, name, format.Truncate(region, 64))
		f.ChildDocument = child.Document
		return nil, nil, f
	}

	return child, &child.Regions[at].Anchor, nil
}

// anchorChain returns the encoded chain from the root to a child region's latest anchor that has reached the root. It
// returns nil if there is none, or if that anchor covers no more than have entries.
//
// The state has only the last anchor, so the child lists the entry indexes of earlier ones in pending, separated by
// commas. An index that is not one of its anchors gets no chain.
func (v view) anchorChain(
	anchorStatus *anchor.Status, child string, last *children.Anchor, pending string, have int64,
) ([]byte, error) {
	covered, err := anchorStatus.Size(v.View)
	latest := int64(-1)
	for text := range strings.SplitSeq(fmt.Sprint(pending, ",", last.Index), ",") {
		if index, err := strconv.ParseInt(text, 10, 64); err == nil && index < covered {
			latest = max(latest, index)
		}
	}
	if err != nil || latest < 0 {
		return nil, err
	}

	e, err := v.Entry(latest)
	if errors.Is(err, merkle.ErrPruned) {
		return nil, nil // the child was idle for a long time, and an error would block its next anchor
	}
	if err != nil {
		return nil, err
	}

	name, note, ok := entry.ReadAnchor(e)
	c, err := checkpoint.ParseUnverified(note)
	anchorsChild := ok && err == nil && name == child

	// The child chose the index, so a wrong one is not a fault of this node, and must not reveal another entry.
	if !anchorsChild || c.OriginLine != last.OriginLine || c.Size <= have {
		return nil, nil
	}

	b, err := anchorStatus.Bundle(v.View, latest)
	if errors.Is(err, merkle.ErrPruned) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}

	// Any level above can make the chain too long or too large. An error would stop the child from anchoring, so
	// return no chain instead.
	if chain, err := b.Chain().Extend(b.Entry); err == nil {
		text, err1 := chain.Marshal()
		// The limit applies to the chain as it is sent, where JSON escaping turns each "<" into six bytes.
		sent, err2 := json.Marshal(json.RawMessage(text))
		if err1 == nil && err2 == nil && len(sent) <= certificate.BundleBytesMax {
			return text, nil
		}
	}

	return nil, nil
}

// rootBundle returns the bundle of an entry under the root's certificate, if the sender may view the entry. It returns
// [errNotAtRoot] if no chain of anchors covers the entry yet.
func (v view) rootBundle(r *http.Request, anchorStatus *anchor.Status, index int64) (draftBundle, error) {
	covered, err := anchorStatus.Size(v.View)
	err = cmp.Or(err, v.checkMayView(principalOf(r), index))
	if err != nil || covered <= index {
		return draftBundle{}, cmp.Or(err, errNotAtRoot)
	}

	b, err := anchorStatus.Bundle(v.View, index)
	return draftBundle{b, covered}, err
}
