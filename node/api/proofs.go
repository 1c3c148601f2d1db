package api

import (
	"cmp"
	"encoding/hex"
	"encoding/json"
	"errors"
	"net/http"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/node/internal/auth"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
)

// entry returns the entry of the proof whose digest, index or envelope_id is in the path. If several entries have that
// id, the newest one counts.
func (v view) entry(a args) (*entry.Entry, error) {
	if !entryPattern.MatchString(a[idParam]) {
		entry, err := v.EntryByEnvelopeID(a[idParam])
		return entry, v.explainSearch(err)
	}

	entry, err := v.named(a[idParam])
	if err == nil && entry.Envelope == nil {
		return nil, failf(http.StatusNotFound, "Entry %d has no proof because it was written by the region itself.",
			entry.Index)
	}
	return entry, err
}

// receipt returns the receipt of an entry that has a proof, as a viewer may see it.
func (v view) receipt(e *entry.Entry, who *auth.Principal) (*outcome.Receipt, error) {
	size, err := v.AttestedSize()
	return v.visibleReceipt(who, e, size), err
}

// visibleReceipt is [view.receipt] for a known number of attested entries.
func (v view) visibleReceipt(who *auth.Principal, e *entry.Entry, attested int64) *outcome.Receipt {
	receipt := v.ReceiptOf(e)

	// The added effects and the amounts come from inputs, so they are as private as those. The message quotes both.
	hasAmounts := receipt.Ruling != nil && receipt.Ruling.Above != nil
	if (len(receipt.Added) > 0 || hasAmounts) && v.mayShow(who, e.Index) != nil {
		receipt.Added = nil
		if hasAmounts {
			receipt.Ruling = new(*receipt.Ruling)
			receipt.Ruling.Above = nil
		}
	}
	return receipt.Public(attested)
}

func (s *Server) receipt(r *http.Request, a args) (*reply, error) {
	who := principalOf(r)
	_ = identifyViewer(r.Context(), who) // others get a receipt with less in it

	return s.readWaiting(r, a, func(v view, w *waitFor) (any, bool, error) {
		e, err := v.entry(a)
		if err != nil {
			return nil, false, err
		}

		w.size = e.Index + 1
		rec, err := v.receipt(e, who)
		if err != nil || !w.certified() {
			return rec, true, err
		}

		reached := rec.Finality == outcome.FinalityAttested
		if w.below != nil {
			covered, err := w.below.Size(v.View)
			reached = err == nil && e.Index < covered
		}
		if reached {
			rec.Finality = w.finality
		}
		if reached || w.below != nil {
			return rec, reached, nil
		}

		doc, err := v.Document()
		if err == nil && len(doc.Regions) == 1 {
			return nil, false, failf(http.StatusConflict,
				"The proof is committed but cannot be attested "+
					"because the federation has no other region to verify it. "+
					"To export it with only this region's signature, run `bizra bundle DIGEST --wait attested`.")
		}
		return rec, false, err
	})
}

func inclusion(v view, a args) (*wire.Inclusion, error) {
	e, err := v.entry(a)
	if err != nil {
		return nil, err
	}

	root, err1 := v.Ledger().Root(v.size)
	leaf, err2 := v.Ledger().LeafHash(e.Index)
	path, err3 := v.Ledger().InclusionProof(e.Index, v.size)
	in := &wire.Inclusion{Index: e.Index, Size: v.size, Root: hexOf(root), LeafHash: hexOf(leaf), Path: []string{}}
	for _, h := range path {
		in.Path = append(in.Path, hexOf(h))
	}
	return in, errors.Join(err1, err2, err3)
}

// bundle uses the newest certificate, because anyone with the document in force can verify it. A request that
// waits also waits until the certificate covers the result of its call, if the ledger has one.
func (s *Server) bundle(
	r *http.Request, a args,
) (*reply, error) {
	return s.readWaiting(r, a, func(v view, w *waitFor) (any, bool, error) {
		e, err := v.entry(a)
		if err != nil {
			return nil, false, err
		}

		text, complete, err := s.entryBundle(r, v, w, e.Index)
		if err == nil && !complete {
			w.size = v.size // the result is in a later entry
		}
		return text, complete || !w.certified(), err
	})
}

// entryBundle returns the bundle of an entry under the newest certificate, or under the root's. complete is that of
// [Server.addCall].
func (s *Server) entryBundle(
	r *http.Request, v view, w *waitFor, index int64,
) (_ json.RawMessage, complete bool, _ error) {
	if w.finality != "" {
		if err := v.mayShow(principalOf(r), index); err != nil { // do not wait in vain
			return nil, false, err
		}
	}

	w.size = index + 1
	bundle, err := v.latestBundle(r, w, index)
	if err != nil {
		return nil, false, err
	}
	return s.finishBundle(r, v, bundle)
}

func (v view) latestBundle(r *http.Request, w *waitFor, index int64) (draft, error) {
	if w.below != nil {
		return v.rootBundle(r, w.below, index)
	}

	seal, _, err := v.LatestCertificate()
	if err != nil || seal == nil || seal.Size <= index {
		return draft{}, cmp.Or(err, errNotAttested)
	}
	return v.bundle(r, seal, index)
}

// finishBundle is [Server.addCall], and encodes the bundle.
func (s *Server) finishBundle(r *http.Request, v view, bundle draft) (_ json.RawMessage, complete bool, err error) {
	if complete, err = s.addCall(r, v, bundle); err != nil {
		return nil, false, err
	}

	text, err := bundle.Marshal()
	return text, complete, err
}

// expiredBundle returns the bundle of the last entry of a session that is no longer in the state.
func (s *Server) expiredBundle(r *http.Request, v view, w *waitFor, session string) (json.RawMessage, error) {
	last, err := v.LastEntryOf(session)
	if err != nil {
		return nil, v.explainSearch(err)
	}

	text, _, err := s.entryBundle(r, v, w, last)
	return text, err
}

// bundle returns the bundle of an entry under the certificate of a seal.
func (v view) bundle(r *http.Request, seal *entry.Seal, index int64) (draft, error) {
	if err := v.mayShow(principalOf(r), index); err != nil {
		return draft{}, err
	}

	// A verifier with the document in force would refuse it.
	if doc, err := v.Document(); err != nil || seal.Document < doc.Version {
		return draft{}, cmp.Or(err, errNotAttested)
	}

	b, err := v.View.Bundle(seal, index)
	return draft{b, seal.Size}, err
}

// sessionBundle returns the certified state of a session. A request that waits gets the state of this moment or a later
// one. With wait=root below a parent, it gets the last entry of this moment: see [view.rootBundle].
//
// Only the first look sets the goal. Otherwise a growing ledger would keep it ahead of the certificates.
func (s *Server) sessionBundle(r *http.Request, given args) (*reply, error) {
	asked := int64(-1)
	last := int64(-1)
	return s.readWaiting(r, given, func(v view, wanted *waitFor) (_ any, _ bool, err error) {
		session, err := v.Session(given[idParam])
		if errors.Is(err, fsm.ErrNotFound) {
			text, err := s.expiredBundle(r, v, wanted, given[idParam])
			return text, true, err
		}
		if err != nil {
			return nil, false, err
		}
		if asked < 0 {
			asked = v.size
			wanted.size = asked
			last = session.Last.Index
		}
		if wanted.below != nil {
			bundle, err := v.rootBundle(r, wanted.below, last)
			if err != nil {
				return nil, false, err
			}

			s.addStateIfLast(bundle, given[idParam])
			text, _, err := s.finishBundle(r, v, bundle)
			return text, true, err
		}

		certified, err := v.CertifiedSize()
		tooFew := wanted.certified() && certified < asked
		if err != nil || certified == 0 || tooFew {
			return nil, false, cmp.Or(err, errNotAttested)
		}

		text, err := s.stateBundle(r, given[idParam])
		return text, true, err
	})
}

// stateBundle returns the bundle of a session's newest certified state.
func (s *Server) stateBundle(r *http.Request, session string) (text json.RawMessage, _ error) {
	proof, err := s.backend.ProveSession(session)
	if errors.Is(err, fsm.ErrNoSeal) {
		err = &UnavailableError{
			Reason: "this node has not received a certificate since it started, so it cannot prove the session's " +
				"state: retry after the next certificate, or try another voter in the region",
			Err: err,
		}
	}
	if err != nil {
		return nil, err
	}

	// The proof may be newer than the caller's view. A new view has its certificate.
	err = withView(r.Context(), s.backend, Stale, func(v view) error {
		bundle, err := v.bundle(r, &proof.Seal, proof.Index)
		if err != nil {
			return err
		}

		bundle.State = proof
		text, _, err = s.finishBundle(r, v, bundle)
		return err
	})
	return text, err
}

// Limits of a page of texts. In JSON, escaping can make a text six times as long.
const (
	textsEntriesMax = 4096
	textsBytesMax   = 1 << 20
)

func (s *Server) texts(r *http.Request, a args) (*reply, error) {
	return s.readEntries(r, a.consistency(), func(v view) (*reply, error) {
		e, err := v.entry(a)
		if err != nil {
			return nil, err
		}
		shows, err := v.textFilter(principalOf(r), e)
		if err != nil {
			return nil, err
		}

		records, _, err := s.backend.Attachments(e.Index, e.Index, textsBytesMax)
		texts := make([]attachment.Attachment, 0, len(records))
		for i := range records {
			if shows(&records[i].Text) {
				texts = append(texts, records[i].Text)
			}
		}

		if len(texts) > 0 {
			logAttachments(r)
		}

		body := append(attachment.AppendList([]byte(`{"attachments":`), texts), "}\n"...)
		return &reply{status: http.StatusOK, media: wire.MediaJSON, body: body}, err
	})
}

func (s *Server) entryTexts(r *http.Request, a args) (*reply, error) {
	return s.readEntries(r, a.consistency(), func(v view) (*reply, error) {
		page := &wire.EntryAttachments{Attachments: []wire.EntryAttachment{}}
		from := a.number(fromParam, 0)
		if from >= v.size {
			return jsonReply(page, nil)
		}

		records, next, err := s.backend.Attachments(from, min(from+textsEntriesMax, v.size)-1, textsBytesMax)
		for i := range records {
			r := &records[i]
			page.Attachments = append(page.Attachments, wire.EntryAttachment{
				Index: r.Entry,
				Salt:  hex.EncodeToString(r.Text.Salt[:]),
				Text:  r.Text.Text,
			})
		}

		if next < v.size {
			page.Next = &next
		}
		if len(records) > 0 {
			logAttachments(r, "first", records[0].Entry, "last", records[len(records)-1].Entry)
		}
		return jsonReply(page, err)
	})
}
