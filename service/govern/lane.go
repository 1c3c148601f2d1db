package govern

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/bizra/bizra/fsm/action"
	"github.com/bizra/bizra/fsm/detached"
	"github.com/bizra/bizra/fsm/effect"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/go/client"
)

// lane is the submitter's state of one session: its oldest items, and the chain of their envelopes.
// The chain decides which envelopes are sent again and which steps are signed again.
type lane struct {
	session, agent string
	position
	chainState
	chain client.Chain[stepID]
	items []*work
	terms string // see [admission.Terms]; from before the envelopes were sent
}

// chainState is what the journal keeps of a lane.
type chainState struct {
	Tip      client.Tip         `json:"tip"`
	Renamed  string             `json:"renamed,omitempty"`   // session that continues this one; see [lane.rename]
	Outdated bool               `json:"outdated,omitempty"`  // the tip and the policy must be read from the region
	ClaimMax float64            `json:"claim_max,omitempty"` // snr_score that the agent may claim; 0 if unknown
	Begun    map[uint64][]Proof `json:"begun,omitempty"`     // results of the first steps of unfinished items
	Signed   []signedStep       `json:"signed,omitempty"`    // envelopes that may have been sent
	Signer   string             `json:"signer,omitempty"`    // identifies the key that signed them

	Tries    int      `json:"tries,omitempty"`    // rounds whose steps had to be signed again, since the last finished item
	Replaced []uint64 `json:"replaced,omitempty"` // items that get a stand-in
	Retreat  retreat  `json:"retreat,omitempty"`
}

// retreat says whether a lane has tried a new session, because the region refused even its simplest steps.
type retreat int

const (
	retreatNone retreat = iota
	retreatDue
	retreatDone // until an item is finished
)

type signedStep struct {
	stepID
	Submission json.RawMessage `json:"submission"`
}

// stepID says what an envelope is for.
type stepID struct {
	Seq  uint64 `json:"seq"`
	Step int    `json:"step"` // index in the item's steps, or one of the constants below
}

const (
	stepBefore  = -1 // only prepares the session for a step, as its opening does
	stepStandIn = -2 // see [OutboxItem.standIn]
)

func signerOf(key *pci.PrivateKey) string { return fmt.Sprintf("%.8x", key.Public()) }

// rename continues a lane without envelopes in a new session. Its id ends in random letters, so that no other agent can
// open it first.
func (l *lane) rename(prefix string) {
	l.Renamed = prefix + newLogID()
	l.chain.Reset(client.Tip{})
}

// mayNotClaim reports whether the agent's conduct does not allow the snr_score in its proofs. That passes with time.
func (l *lane) mayNotClaim() bool { return l.ClaimMax > 0 && l.ClaimMax < client.SNRScoreDefault }

// name returns the id of the session in the ledger.
func (l *lane) name() string { return cmp.Or(l.Renamed, l.session) }

// restore continues the lane from a stored [chainState]. Without a valid one, the lane tries to open its session.
func (l *lane) restore(body []byte) {
	if json.Unmarshal(body, &l.chainState) != nil {
		l.chainState = chainState{}
	}
	l.chain.Reset(l.Tip)
	for _, s := range l.Signed {
		_ = l.chain.Restore(s.stepID, s.Submission) // no region has accepted what is not an envelope
	}
}

func (l *lane) newestSigned() (seq uint64) {
	for _, link := range l.chain.Pending() {
		seq = max(seq, link.ID.Seq)
	}
	return seq
}

// appendProgress appends the line that stores the lane.
func (l *lane) appendProgress(text []byte) []byte {
	p := &progress{Session: l.session}
	waits := false
	for _, w := range l.items {
		if w.finished && !w.counted {
			w.counted = true
			p.Items++
			p.Bytes = p.Bytes + w.end - w.at
			l.Also = append(slices.Clip(l.Also), w.Seq)
			delete(l.Begun, w.Seq)
		}

		waits = waits || !w.finished
		if !waits {
			l.Done = w.Seq
			l.From = w.end
		}
	}

	l.Also = slices.DeleteFunc(slices.Clone(l.Also), func(seq uint64) bool { return seq <= l.Done })
	l.Tip = l.chain.Tip()
	l.Signed = nil
	for _, link := range l.chain.Pending() {
		l.Signed = append(l.Signed, signedStep{link.ID, link.Submission})
	}

	p.position = l.position
	p.Over = l.Tip.State == stateTerminated
	return appendLine(text, entry{Progress: p}, encode(&l.chainState))
}

// prepare reads from the region what the lanes need for signing. It returns those that need not wait.
func (d *submitter) prepare(ctx context.Context, lanes []*lane) []*lane {
	var err error
	if d.policy == nil || slices.ContainsFunc(lanes, func(l *lane) bool { return l.Outdated }) {
		var p *Policy
		p, err = d.Refresh(ctx)
		if err == nil {
			d.policy = p
		}
	}

	for _, l := range lanes {
		if err == nil && l.Outdated {
			err = d.readTip(ctx, l)
		}
		if err == nil {
			err = d.awaitClaim(ctx, l)
		}
	}

	if err != nil {
		d.requestFailed(lanes, err, d.pace.Submitted(err))
		return nil
	}
	return slices.DeleteFunc(slices.Clone(lanes), func(l *lane) bool { return d.paused[l.agent] != nil })
}

// readTip continues a lane without envelopes from where the region says that its session stands.
func (d *submitter) readTip(ctx context.Context, l *lane) error {
	s, err := d.region.Session(ctx, l.name())
	switch {
	case errors.Is(err, client.ErrNotFound):
		l.chain.Reset(client.Tip{})
	case lacksToken(err): // a new session needs no reading
		l.rename(l.session + ".")
	case err != nil:
		return err
	case s.Opener != l.agent: // another agent has guessed the id
		l.rename(l.session + ".")
	case len(s.Tips) == 0:
		l.chain.Reset(client.Tip{State: stateTerminated})
	default:
		l.chain.Reset(s.Tips[0])
	}

	l.Outdated = false
	return nil
}

// awaitClaim delays an agent until its record allows the snr_score in its proofs. The region refuses a higher claim,
// and a lower one does not pass FATE. Either refusal would make the record worse.
func (d *submitter) awaitClaim(ctx context.Context, l *lane) error {
	if !l.mayNotClaim() {
		return nil
	}

	a, err := d.region.Agent(ctx, l.agent)
	if errors.Is(err, client.ErrNotFound) || lacksToken(err) { // only a receipt can tell the limit
		l.ClaimMax = 0
		return nil
	}
	if err != nil {
		return err
	}
	if most := a.ClaimAt(time.Now()); most < client.SNRScoreDefault {
		d.pause(l.agent, fmt.Errorf("agent %s may claim an snr_score of %.4f at most, and proofs claim %v: the limit rises every minute", l.agent, most, client.SNRScoreDefault), pauseRefused)
		return nil
	}

	l.ClaimMax = 0 // until the next receipt
	return nil
}

// errNoRoom indicates that the rest of a lane's steps must wait for the next round.
var errNoRoom = errors.New("the chain has no room")

// sign signs as many steps of a lane as its chain has room for. It returns false if the journal has the lane as it is.
func (d *submitter) sign(l *lane) (changed bool, err error) {
	if l.chain.Room() == 0 {
		return false, nil
	}

	key, err := d.Key(l.agent)
	if err != nil {
		d.deny(l.agent, unusableKey(err), false)
		return false, nil
	}
	l.Signer = signerOf(key)

	switch {
	case l.Retreat == retreatDue: // the id may be the cause, so the new one has nothing of it
		l.Retreat = retreatDone
		l.rename(d.sessionPrefix("continued"))
	case l.chain.Tip().State == stateTerminated: // somebody else ended it, or the end of its turn overtook a denial
		l.rename(l.session + ".")
	}

	// A result must follow its call.
	items := slices.DeleteFunc(slices.Clone(l.items), func(w *work) bool { return w.finished })
	slices.SortStableFunc(items, func(a, b *work) int { return len(b.Proofs) - len(a.Proofs) })

	for _, w := range items {
		err := d.signItem(l, w, key)
		switch {
		case err == nil:
			continue
		case len(l.chain.Pending()) > 0:
			// If the item is at fault, a later round replaces it, when none of its steps is in flight.
		case slices.Contains(l.Replaced, w.Seq):
			d.escalate(l, w, err, false)
		default:
			return true, d.replace(l, w, err)
		}

		break
	}
	return true, nil
}

// signItem signs the undecided steps of an item, or its stand-in.
func (d *submitter) signItem(l *lane, w *work, key *pci.PrivateKey) error {
	signer := itemSigner{submitter: d, lane: l, item: w, key: key}
	if slices.Contains(l.Replaced, w.Seq) {
		return signer.addStep(stepStandIn, w.standIn(), false)
	}

	if len(w.Proofs) >= len(w.Steps) {
		return fmt.Errorf("it has no steps that this program can read: its version is %d, and this program knows version %d", w.Version, itemVersion)
	}
	for n := len(w.Proofs); n < len(w.Steps); n++ {
		denied := d.policy.refuses(w.Steps[n])
		if err := signer.addStep(n, w.Steps[n], denied); err != nil || denied { // a refused call has no result
			return err
		}
	}
	return nil
}

// itemSigner adds the envelopes of one item to the chain of its lane.
type itemSigner struct {
	*submitter
	lane *lane
	item *work
	key  *pci.PrivateKey

	numbered bool // an envelope has the item's serial
}

// addStep signs a step, after those that lead the session to it. denied predicts that a rule refuses it.
func (s *itemSigner) addStep(index int, step Step, denied bool) error {
	if s.lane.chain.Ahead().Head == "" {
		opening := Step{Data: []byte(`{"reason":"a turn of a session of an agent CLI"}`)}
		if err := s.addEnvelope(stepBefore, action.SessionOpen, opening, false); err != nil {
			return err
		}
	}

	if to := detour(s.lane.chain.Ahead().State, step.To); to != "" {
		if err := s.addEnvelope(stepBefore, action.SessionTransition, moveSession(to), false); err != nil {
			return err
		}
	}
	return s.addEnvelope(index, action.SessionTransition, step, denied)
}

func (s *itemSigner) addEnvelope(index int, action string, step Step, denied bool) error {
	chain := &s.lane.chain
	if chain.Room() == 0 || chain.Ahead().State == stateTerminated {
		return errNoRoom
	}

	stored, err := pci.Parse(s.withoutCredentials(step.Data), pci.Limits{})
	if err != nil {
		return err
	}
	members := membersOf(stored)
	members["session"] = s.lane.name()
	if own := s.item.Serial; index != stepBefore && own.Number > 0 && !s.numbered {
		members["serial"] = map[string]any{"machine": s.id(), "series": own.Series, "number": own.Number}
		s.numbered = true
	}
	data, err := pci.FromGo(members)
	if err != nil {
		return err
	}

	next := client.Step[stepID]{
		ID:      stepID{s.item.Seq, index},
		Payload: &client.Payload{Action: action, Data: data},
		Denied:  denied,
	}
	_, err = chain.Sign(next, func(p *client.Payload) (*client.Proof, error) { return s.complete(p, step.Texts) })
	return err
}

// complete signs a payload. long has the texts whose digests the payload has already.
func (s *itemSigner) complete(payload *client.Payload, long []detached.Text) (*client.Proof, error) {
	payload, texts, err := payload.Detach(fullTexts(payload.Data)...)
	if err != nil {
		return nil, err
	}

	sender := client.Sender{Key: s.key, AgentID: s.lane.agent, Texts: client.TextsPlain}
	under := client.Context{PolicyHash: s.policy.Hash, Region: s.policy.Region, Document: s.policy.Document}
	proof, err := client.Complete(payload, sender, under)
	if err != nil {
		return nil, err
	}

	proof.Texts = sendableTexts(slices.Concat(long, texts))
	return proof, nil
}

// refuses predicts whether a region with this policy refuses a step by its rules. The hook may have judged the call by
// an older policy.
func (p *Policy) refuses(s Step) bool {
	var call struct {
		Effects  []effect.Effect `json:"effects"`
		Approval string          `json:"approval"`
	}
	if s.To != stateComputing || json.Unmarshal(s.Data, &call) != nil {
		return false
	}
	decision := effect.Decide(p.Rules, call.Effects).Verdict
	return decision == effect.Deny || decision == effect.Ask && call.Approval == ""
}
