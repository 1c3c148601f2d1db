package node

import (
	"cmp"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"

	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/api"
	"github.com/bizra/bizra/client"
	"github.com/bizra/bizra/consensus/certificate"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/detached"
	"github.com/bizra/bizra/fsm/federation"
	"github.com/bizra/bizra/fsm/ledger"
	"github.com/bizra/bizra/fsm/market"
	"github.com/bizra/bizra/fsm/outcome"
	"github.com/bizra/bizra/fsm/session"
)

// apiView converts a view of the state to the types of the HTTP API.
type apiView struct {
	*fsm.View
	node   *Node
	region string
	size   int64
}

var _ api.View = (*apiView)(nil)

// found converts the state machine's ErrNotFound to that of package api.
func found[T any](item T, err error) (T, error) {
	if errors.Is(err, fsm.ErrNotFound) {
		err = errors.Join(api.ErrNotFound, err)
	}
	return item, err
}

func (v *apiView) Entries() int64 { return v.size }

func (v *apiView) Receipt(p api.Proof) (*client.Receipt, error) {
	e, err := v.entryOf(p)
	if err != nil {
		return nil, err
	}
	return v.ReceiptAt(e.Index)
}

func (v *apiView) ReceiptAt(index int64) (*client.Receipt, error) {
	r, recorded, err := v.View.ReceiptAt(index)
	if err != nil || !recorded {
		return nil, err
	}
	size, err := v.AttestedSize()
	return r.Public(size), err
}

func (v *apiView) entryOf(p api.Proof) (*fsm.Entry, error) {
	if p.EnvelopeID != "" {
		return found(v.EntryByEnvelopeID(p.EnvelopeID))
	}
	return found(v.EntryOf(p.Digest))
}

func (v *apiView) Texts(p api.Proof) ([]detached.Text, error) {
	e, err := v.entryOf(p)
	if err != nil {
		return nil, err
	}
	r := v.node.region.Load()
	if r == nil {
		return nil, errNoTexts()
	}
	texts, err := r.Texts(e.Index)
	return texts, apiError(err)
}

// Limits of a page of texts. In JSON, escaping can make a text six times as long.
const (
	textsEntriesMax = 4096
	textsBytesMax   = 1 << 20
)

func (v *apiView) EntryTexts(from int64) (*client.EntryTexts, error) {
	page := &client.EntryTexts{Texts: []client.EntryText{}}
	last := min(from+textsEntriesMax, v.size) - 1
	if last < from {
		return page, nil
	}
	voter := v.node.region.Load()
	if voter == nil {
		return nil, errNoTexts()
	}
	records, next, err := voter.TextsFrom(from, last, textsBytesMax)
	for i := range records {
		r := &records[i]
		page.Texts = append(page.Texts, client.EntryText{Index: r.Entry, Salt: hex.EncodeToString(r.Text.Salt[:]), Text: r.Text.Text})
	}
	if next < v.size {
		page.Next = &next
	}
	return page, apiError(err)
}

func errNoTexts() error {
	return &api.Unavailable{Reason: "only voters store texts, and this node is not one: ask a voter"}
}

// newestCertificate returns the newest certificate of the region's ledger and its seal, or a nil seal if there is none.
func newestCertificate(v *fsm.View) (*fsm.Seal, []byte, error) {
	next, err := v.Certified()
	if err != nil || next == 0 {
		return nil, nil, err
	}
	seal, err1 := v.SealAt(next - 1)
	note, err2 := v.Certificate(next - 1)
	return seal, note, errors.Join(err1, err2)
}

// Bundle uses the newest certificate, because anyone with the document in force can verify it.
func (v *apiView) Bundle(p api.Proof) ([]byte, error) {
	e, err := v.entryOf(p)
	if err != nil {
		return nil, err
	}
	seal, note, err := newestCertificate(v.View)
	if err != nil {
		return nil, err
	}
	if seal == nil || seal.Size <= e.Index {
		return nil, api.ErrNotAttested
	}
	b := &certificate.Bundle{Certificate: note}
	if b.Entry, err = certificate.Include(v.Ledger(), e.Index, seal.Size); err != nil {
		return nil, err
	}
	if b.Documents, err = documentsFor(v.View, seal.Document); err != nil {
		return nil, err
	}
	return b.Marshal()
}

// SessionBundle uses the certified state, which may be older or newer than the view.
func (v *apiView) SessionBundle(id string) ([]byte, error) {
	b, err := found(v.node.state.certifiedBundle(id))
	if errors.Is(err, fsm.ErrNoSeal) {
		if next, err := v.Certified(); err != nil || next == 0 {
			return nil, errors.Join(api.ErrNotAttested, err)
		}
		return nil, &api.Unavailable{Reason: "this node has received no certificate since it started, so it cannot prove the session's state: ask again after the next certificate, or ask another voter of the region", Err: err}
	}
	if err != nil {
		return nil, err
	}
	return b.Marshal()
}

// certifiedBundle returns the bundle of a session under the newest certificate.
func (s *state) certifiedBundle(sessionID string) (*certificate.Bundle, error) {
	o, err := s.acquire()
	if err != nil {
		return nil, err
	}
	defer o.views.Done()
	p, err := o.machine.ProveCertified(sessionID)
	if err != nil {
		return nil, err
	}
	// A new view has the certificate, because it was recorded before the state was marked as certified.
	return fsm.Query(o.machine, func(v *fsm.View) (*certificate.Bundle, error) { return sessionBundle(v, p) })
}

func sessionBundle(v *fsm.View, p *fsm.SessionProof) (b *certificate.Bundle, err error) {
	b = &certificate.Bundle{State: p}
	if b.Certificate, err = v.Certificate(p.Seal.Number); err == nil {
		b.Entry, err = certificate.Include(v.Ledger(), p.Index, p.Seal.Size)
	}
	if err == nil {
		b.Documents, err = documentsFor(v, p.Seal.Document)
	}
	return b, err
}

// documentsFor returns the documents of a bundle whose certificate names a version. If they do not fit, it leaves out the oldest ones.
func documentsFor(v *fsm.View, version int64) (list []fsm.Adoption, err error) {
	size := 0
	add := func(a *fsm.Adoption) bool {
		if size += len(a.Document); size > certificate.DocumentsBytesMax {
			return false
		}
		list = append(list, *a)
		return true
	}
	err = v.Adoptions(func(a *fsm.Adoption) bool { return a.Version > version || add(a) })
	if err != nil || len(list) == 0 {
		return nil, err
	}
	oldest, err := federation.Parse(list[len(list)-1].Document)
	if err != nil {
		return nil, err
	}
	before, err := v.DocumentText(oldest.Previous)
	if err != nil {
		return nil, err
	}
	if !add(&fsm.Adoption{Version: oldest.Version - 1, Document: before}) {
		first := &list[len(list)-1]
		first.Decision, first.Proof = nil, nil // nothing in the bundle can verify them
	}
	slices.Reverse(list)
	return list, nil
}

func (v *apiView) Certificates(after int64, limit int) ([]client.Certificate, error) {
	first, err := v.SealFrom(after + 1)
	if err != nil {
		return nil, err
	}
	return convertAll(func(c *fsm.SealCertificate) client.Certificate {
		return client.Certificate{Size: c.Seal.Size, Note: string(c.Note)}
	})(v.CertificatesFrom(first, limit))
}

func (v *apiView) DocumentText(digest [32]byte) ([]byte, error) {
	text, err := v.View.DocumentText(digest)
	if errors.Is(err, fsm.ErrNotFound) {
		if elsewhere := v.node.documentText(digest); elsewhere != nil {
			return elsewhere, nil
		}
	}
	return found(text, err)
}

func (v *apiView) Inclusion(p api.Proof) (*client.Inclusion, error) {
	e, err := v.entryOf(p)
	if err != nil {
		return nil, err
	}
	root, err1 := v.Ledger().Root(v.size)
	leaf, err2 := v.Ledger().LeafHash(e.Index)
	proof, err3 := v.Ledger().InclusionProof(e.Index, v.size)
	if err := cmp.Or(err1, err2, err3); err != nil {
		return nil, err
	}
	in := &client.Inclusion{Index: e.Index, Size: v.size, Root: hexText(root), LeafHash: hexText(leaf), Path: make([]string, len(proof))}
	for i, h := range proof {
		in.Path[i] = hexText(h)
	}
	return in, nil
}

func hexText(h ledger.Hash) string { return hex.EncodeToString(h[:]) }

func (v *apiView) Session(id string) (*client.Session, error) {
	s, err := found(v.View.Session(id))
	if err != nil {
		return nil, err
	}
	return new(v.session(s)), nil
}

func (v *apiView) session(s *fsm.SessionState) client.Session {
	shown := client.Session{ID: s.ID, Region: v.region, Opener: s.Opener, Agents: append([]string{}, s.Agents...), Tips: []client.Tip{},
		Last: tip(s.Last), Nodes: int64(s.Nodes), Opened: outcome.Time(s.OpenedMillis), //nolint:gosec // nodes are counted one by one
		NTU: s.NTU, Failed: s.Failed}
	for _, t := range s.Tips {
		one := tip(t)
		if b, has := s.Budgets[t.Hash]; has {
			one.Budget = &b
		}
		shown.Tips = append(shown.Tips, one)
	}
	return shown
}

func tip(t session.Tip) client.Tip {
	return client.Tip{Head: t.Hash.String(), State: t.State.String(), Index: t.Index}
}

func (v *apiView) Sessions(after string, limit int) ([]client.Session, error) {
	return convertAll(v.session)(v.View.Sessions(after, limit))
}

func (v *apiView) History(id string, from int64, limit int) ([]client.Node, error) {
	steps, err := found(v.View.History(id, from, limit))
	nodes := make([]client.Node, len(steps))
	for i, s := range steps {
		n := client.Node{Number: s.Number, Head: s.Hash.String(), Parents: []string{}, State: s.Node.State.String(),
			Type: s.Node.Type.String(), Reason: s.Node.Reason, Data: s.Node.Data.String(), Time: outcome.Time(s.Node.TimeMillis), Index: s.Index}
		for _, p := range s.Node.Parents {
			n.Parents = append(n.Parents, p.String())
		}
		n.NTU = s.Node.NTU
		if f := s.Node.Fate; f != nil {
			n.Scores, n.Composite = &f.Scores, f.Composite
		}
		nodes[i] = n
	}
	return nodes, err
}

func (v *apiView) Agents(after string, limit int) ([]client.Agent, error) {
	return convertAll(agentOf)(v.View.Agents(after, limit))
}

func agentOf(a *fsm.Agent) client.Agent {
	return client.Agent{AgentID: a.ID, AgentType: a.Type, Owner: a.Owner, PublicKey: federation.Key(a.PublicKey).String(),
		Approver: a.Approver, Registered: outcome.Time(a.RegisteredMillis), Revoked: outcome.Time(a.RevokedMillis)}
}

func (v *apiView) Agent(id string) (*client.AgentRecord, error) {
	a, err := found(v.View.Agent(id))
	if err != nil {
		return nil, err
	}
	c, err := found(v.Conduct(id))
	if err != nil {
		return nil, err
	}
	r := &client.AgentRecord{Agent: agentOf(a), Conduct: *c, LogTime: outcome.Time(v.LogTimeMillis()), AheadMillis: v.AheadMillis()}
	if r.Until != 0 {
		r.Until = outcome.Time(v.ClockAt(int64(r.Until)))
	}
	return r, nil
}

func (v *apiView) Approvals(agentID string) ([]client.Approval, error) {
	return convertAll(func(a *fsm.Approval) client.Approval {
		s := client.Approval{Call: hex.EncodeToString(a.Call[:]), AgentID: a.AgentID, Approver: a.Approver, Effects: a.Effects, Until: outcome.Time(a.UntilMillis), Once: a.Once, Granted: a.Granted}
		if a.Spent != 0 {
			s.Spent = &a.Spent
		}
		return s
	})(v.View.Approvals(agentID))
}

func (v *apiView) Policy() (*client.Policy, error) {
	d, err := found(v.Document())
	if err != nil {
		return nil, err
	}
	return &client.Policy{PolicyHash: d.Constitution.PolicyHash(), Federation: d.Name, Region: v.region, Document: d.Version,
		Constitution: d.Constitution.Canonical()}, nil
}

func (v *apiView) Checkpoint() (note []byte, size int64, err error) {
	seal, note, err := newestCertificate(v.View)
	if err != nil {
		return nil, 0, err
	}
	if seal == nil {
		return nil, 0, api.ErrNotFound
	}
	return certificate.WithWitnesses(note, v.node.witnesses.lines(seal.Body())...), seal.Size, nil
}

func (v *apiView) Tile(t tlog.Tile) ([]byte, error) {
	b, err := v.Ledger().Tile(t)
	if errors.Is(err, ledger.ErrOutOfRange) {
		err = errors.Join(api.ErrNotFound, err)
	}
	return b, err
}

func (v *apiView) Federation() (*client.Federation, error) {
	d, err := found(v.Document())
	if err != nil {
		return nil, err
	}
	return &client.Federation{Federation: d.Name, Region: v.region, Version: d.Version, Digest: fmt.Sprintf("%x", d.Digest()),
		PolicyHash: d.Constitution.PolicyHash(), Document: d.Canonical()}, nil
}

// ppm is the number of millionths in a percent.
const ppm = 10_000

func (v *apiView) Market() (*client.Market, error) {
	s, err := found(v.View.Market())
	if err != nil {
		return nil, err
	}
	h := &s.Head
	m := &client.Market{Region: v.region, Supply: h.Supply, Treasury: h.Treasury, Pot: h.Pot, Holders: s.Gini.Holders(), Declared: s.Gini.Total(),
		Gini: s.Gini.Millionths(), GiniLimit: market.GiniLimitPercent * ppm, GiniAlert: market.GiniAlertPercent * ppm, Epoch: h.Epoch,
		NextEpoch: outcome.Time(h.StartMillis + (h.Epoch+1)*market.EpochMillis), Newcomer: client.NewcomerMay{Least: s.NewcomerLeast, Sure: s.NewcomerSure},
		Resources: []client.MarketResource{}, LogTime: outcome.Time(v.LogTimeMillis())}
	for _, r := range market.ResourcesByName() {
		if s.Rules.Capacity[r] == 0 && h.Issued[r] == 0 {
			continue
		}
		m.Resources = append(m.Resources, client.MarketResource{Resource: r.String(), Capacity: s.Rules.Capacity[r], Issued: h.Issued[r], Price: s.Rules.UnitPrice[r]})
	}
	return m, nil
}

func (v *apiView) Holder(owner string) (*client.Holder, error) {
	h, err := found(v.View.Holder(owner))
	if err != nil {
		return nil, err
	}
	return new(holderOf(h)), nil
}

func holderOf(h *market.Holder) client.Holder {
	return client.Holder{Owner: h.Owner, Balance: h.Balance, Declared: h.Value, Taxed: outcome.Time(h.TaxedMillis), Licences: append([]int64{}, h.Licences...)}
}

func (v *apiView) Holders(after string, limit int) ([]client.Holder, error) {
	return convertAll(holderOf)(v.View.Holders(after, limit))
}

func (v *apiView) Licence(number int64) (*client.Licence, error) {
	l, err := found(v.View.Licence(number))
	if err != nil {
		return nil, err
	}
	return new(licenceOf(l)), nil
}

func licenceOf(l *market.Licence) client.Licence {
	return client.Licence{Number: l.Number, Owner: l.Owner, Resource: l.Resource.String(), Quantity: l.Quantity, Price: l.Price,
		Issued: outcome.Time(l.IssuedMillis), Declared: outcome.Time(l.DeclaredMillis), Lapses: outcome.Time(l.LapsesMillis())}
}

func (v *apiView) Licences(from int64, limit int) ([]client.Licence, error) {
	return convertAll(licenceOf)(v.View.Licences(from, limit))
}

func convertAll[T, S any](show func(*T) S) func([]T, error) ([]S, error) {
	return func(list []T, err error) ([]S, error) {
		shown := make([]S, len(list))
		for i := range list {
			shown[i] = show(&list[i])
		}
		return shown, err
	}
}

// marketNow returns the state of the market, or nil if there is none.
func (n *Node) marketNow() *fsm.MarketStanding {
	s, err := fsm.Query(n.state, (*fsm.View).Market)
	if err != nil {
		return nil // requests report this error
	}
	return s
}
