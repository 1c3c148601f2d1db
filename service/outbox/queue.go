package outbox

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
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/service/calltext"
	"github.com/bizra/bizra/service/homefile"
	"github.com/bizra/bizra/service/store"
)

// sessionQueue is the submitter's state of one session: its oldest items, and the chain of their envelopes.
// The chain decides which envelopes are sent again and which steps are signed again.
type sessionQueue struct {
	session, agent string
	chainState
	chain client.Chain[stepID]
	items []*work
	who   *effect.Who // the agent as rules see it; nil if that is not known
	terms string      // see [admission.Terms]; from before the envelopes were sent
}

// chainState is what the store keeps of a queue.
type chainState struct {
	Tip      client.Tip               `json:"tip"`
	Renamed  string                   `json:"renamed,omitempty"`   // session that continues this one
	Outdated bool                     `json:"outdated,omitempty"`  // tip and policy must be read from the region
	ClaimMax float64                  `json:"claim_max,omitempty"` // snr_score that the agent may claim; 0 if unknown
	Begun    map[uint64][]store.Proof `json:"begun,omitempty"`     // results of the first steps of unfinished items
	Signed   []signedStep             `json:"signed,omitempty"`    // envelopes that may have been sent
	Signer   string                   `json:"signer,omitempty"`    // identifies the key that signed them

	Tries    int      `json:"tries,omitempty"`    // rounds that had to be signed again, since the last finished item
	Replaced []uint64 `json:"replaced,omitempty"` // items that get a stand-in
	Retreat  retreat  `json:"retreat,omitempty"`
}

// retreat says whether a queue has tried a new session, because the region refused even its simplest steps.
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
	stepStandIn = -2 // see [standIn]
)

func signerOf(key *pci.PrivateKey) string { return fmt.Sprintf("%.8x", key.Public()) }

// rename continues a queue without envelopes in a new session. Its id ends in random letters, so that no other agent
// can open it first.
func (queue *sessionQueue) rename(prefix string) {
	queue.Renamed = prefix + store.NewID()
	queue.chain.Reset(client.Tip{})
}

// mayNotClaim reports whether the agent's conduct does not allow the snr_score in its proofs. That passes with time.
func (queue *sessionQueue) mayNotClaim() bool {
	return queue.ClaimMax > 0 && queue.ClaimMax < client.SNRScoreDefault
}

// name returns the id of the session in the ledger.
func (queue *sessionQueue) name() string { return cmp.Or(queue.Renamed, queue.session) }

// restore continues the queue from a stored [chainState]. Without a valid one, the queue tries to open its session.
func (queue *sessionQueue) restore(body []byte) {
	if json.Unmarshal(body, &queue.chainState) != nil {
		queue.chainState = chainState{}
	}
	queue.chain.Reset(queue.Tip)
	for _, s := range queue.Signed {
		_ = queue.chain.Restore(s.stepID, s.Submission) // no region has accepted what is not an envelope
	}
}

func (queue *sessionQueue) newestSigned() (seq uint64) {
	for _, link := range queue.chain.Pending() {
		seq = max(seq, link.ID.Seq)
	}
	return seq
}

// deleteFinished moves the finished items from the outbox to the log, and returns their number.
func (queue *sessionQueue) deleteFinished(tx *store.Tx) (deleted int) {
	for _, item := range queue.items {
		if !item.finished {
			continue
		}
		if item.Record != "" {
			tx.Log(&store.LogLine{ID: item.Record, Proofs: item.Proofs})
		}
		if item.Request != "" {
			noteDelivery(tx, item.Item)
		}
		tx.DeleteItem(item.Seq)
		delete(queue.Begun, item.Seq)
		deleted++
	}
	return deleted
}

// save stores the chain for [sessionQueue.restore], or forgets it if the session is over.
func (queue *sessionQueue) save(tx *store.Tx) {
	queue.Tip = queue.chain.Tip()
	if queue.Tip.State == StateTerminated && !tx.HasItems(queue.agent, queue.session) {
		tx.DeleteChain(queue.session)
		return
	}

	queue.Signed = nil
	for _, link := range queue.chain.Pending() {
		queue.Signed = append(queue.Signed, signedStep{link.ID, link.Submission})
	}
	tx.PutChain(queue.session, homefile.Encode(&queue.chainState))
}

// prepare reads from the region what the queues need for signing. It returns those that need not wait.
func (sub *submitter) prepare(ctx context.Context, queues []*sessionQueue) []*sessionQueue {
	if err := sub.readRegion(ctx, queues); err != nil {
		wait := sub.pace.Submitted(err)
		sub.requestFailed(queues, err, wait)
		return nil
	}

	isPaused := func(queue *sessionQueue) bool { return sub.paused[queue.agent] != nil }
	return slices.DeleteFunc(slices.Clone(queues), isPaused)
}

func (sub *submitter) readRegion(ctx context.Context, queues []*sessionQueue) error {
	anyOutdated := slices.ContainsFunc(queues, func(queue *sessionQueue) bool { return queue.Outdated })
	if sub.policy == nil || anyOutdated {
		policy, err := sub.settings.Refresh(ctx)
		if err != nil {
			return err
		}
		sub.policy = policy
	}
	if err := sub.registerAgents(ctx, queues); err != nil {
		return err
	}

	for _, queue := range queues {
		if queue.Outdated {
			if err := sub.readTip(ctx, queue); err != nil {
				return err
			}
		}
		if err := sub.awaitClaim(ctx, queue); err != nil {
			return err
		}
	}
	return nil
}

// readTip continues a queue without envelopes from where the region says that its session stands.
func (sub *submitter) readTip(ctx context.Context, queue *sessionQueue) error {
	session, err := sub.region.Session(ctx, queue.name())
	switch {
	case errors.Is(err, client.ErrNotFound):
		queue.chain.Reset(client.Tip{})
	case lacksToken(err): // a new session needs no reading
		queue.rename(queue.session + ".")
	case err != nil:
		return err
	case session.Opener != queue.agent: // another agent has guessed the id
		queue.rename(queue.session + ".")
	case len(session.Tips) == 0:
		queue.chain.Reset(client.Tip{State: StateTerminated})
	default:
		queue.chain.Reset(session.Tips[0])
	}

	queue.Outdated = false
	return nil
}

// awaitClaim delays an agent until its record allows the snr_score in its proofs. The region refuses a higher claim,
// and a lower one does not pass FATE. Either refusal would make the record worse.
func (sub *submitter) awaitClaim(ctx context.Context, queue *sessionQueue) error {
	if !queue.mayNotClaim() {
		return nil
	}

	agent, err := sub.region.Agent(ctx, queue.agent)
	if errors.Is(err, client.ErrNotFound) || lacksToken(err) { // only a receipt can tell the limit
		queue.ClaimMax = 0
		return nil
	}
	if err != nil {
		return err
	}
	if most := agent.ClaimAt(time.Now()); most < client.SNRScoreDefault {
		why := fmt.Errorf("agent %s may claim an snr_score of %.4f at most, and proofs claim %v: "+
			"the limit rises every minute", queue.agent, most, client.SNRScoreDefault)
		sub.pause(queue.agent, why, pauseRefused)
		return nil
	}

	queue.ClaimMax = 0 // until the next receipt
	return nil
}

// errNoRoom indicates that the rest of a queue's steps must wait for the next round.
var errNoRoom = errors.New("the chain has no room")

// sign signs as many steps of a queue as its chain has room for.
func (sub *submitter) sign(queue *sessionQueue) {
	if queue.chain.Room() == 0 {
		return
	}

	key, err := sub.settings.Key(queue.agent)
	if err != nil {
		sub.deny(queue.agent, unusableKey(err), false)
		return
	}
	queue.Signer = signerOf(key)
	queue.who = sub.Who(queue.agent)

	switch {
	case queue.Retreat == retreatDue:
		// The session's id may be the cause of the refusals, so the new one has nothing of it.
		queue.Retreat = retreatDone
		queue.rename(sub.SessionPrefix("continued"))
	case queue.chain.Tip().State == StateTerminated:
		// Somebody else ended the session, or the end of its turn overtook a denial.
		queue.rename(queue.session + ".")
	}

	// A result must follow its call, so an item whose first step is in the ledger comes first.
	items := slices.Clone(queue.items)
	slices.SortStableFunc(items, func(a, b *work) int { return len(b.Proofs) - len(a.Proofs) })

	for _, item := range items {
		if err := sub.signItem(queue, item, key); err != nil {
			sub.signingFailed(queue, item, err)
			return
		}
	}
}

func (sub *submitter) signingFailed(queue *sessionQueue, item *work, err error) {
	switch {
	case len(queue.chain.Pending()) > 0:
		// If the item is at fault, a later round replaces it, when none of its steps is in flight.
	case slices.Contains(queue.Replaced, item.Seq):
		sub.escalate(queue, item, err, false)
	default:
		sub.replace(queue, item, err)
	}
}

// signItem signs the undecided steps of an item, or its stand-in.
func (sub *submitter) signItem(queue *sessionQueue, item *work, key *pci.PrivateKey) error {
	signer := itemSigner{submitter: sub, queue: queue, item: item, key: key}
	if slices.Contains(queue.Replaced, item.Seq) {
		return signer.addStep(stepStandIn, standIn(item.Item), false)
	}

	if len(item.Proofs) >= len(item.Steps) {
		return fmt.Errorf("it has no steps that this program can read: "+
			"its version is %d, and this program knows version %d", item.Version, store.ItemVersion)
	}
	for n := len(item.Proofs); n < len(item.Steps); n++ {
		denied := signer.denies(item.Steps[n])
		if err := signer.addStep(n, item.Steps[n], denied); err != nil || denied { // a refused call has no result
			return err
		}
	}
	return nil
}

// itemSigner adds the envelopes of one item to the chain of its queue.
type itemSigner struct {
	*submitter
	queue *sessionQueue
	item  *work
	key   *pci.PrivateKey

	numbered bool // an envelope has the item's serial
}

// addStep signs a step, after those that lead the session to it. denied predicts that a rule refuses it.
func (s *itemSigner) addStep(index int, step store.Step, denied bool) error {
	if s.queue.chain.Ahead().Head == "" {
		opening := store.Step{Data: []byte(`{"reason":"a turn of a session of an agent CLI"}`)}
		if err := s.addEnvelope(stepBefore, action.SessionOpen, opening, false); err != nil {
			return err
		}
	}

	if to := detour(s.queue.chain.Ahead().State, step.To); to != "" {
		// An allowlist of tools refuses this step too. The item then gets a stand-in.
		if s.denies(moveSession(to)) {
			return errors.New("its call is in another ledger, and the rules allow no step without a tool")
		}
		if err := s.addEnvelope(stepBefore, action.SessionTransition, moveSession(to), false); err != nil {
			return err
		}
	}
	return s.addEnvelope(index, action.SessionTransition, step, denied)
}

func (s *itemSigner) addEnvelope(index int, action string, step store.Step, denied bool) error {
	chain := &s.queue.chain
	if chain.Room() == 0 || chain.Ahead().State == StateTerminated {
		return errNoRoom
	}

	stored, err := pci.Parse(s.withoutCredentials(step.Data), pci.Limits{})
	if err != nil {
		return err
	}
	fields := calltext.Fields(stored)
	fields["session"] = s.queue.name()
	if own := s.item.Serial; index != stepBefore && own.Number > 0 && !s.numbered {
		fields["serial"] = map[string]any{"machine": s.settings.ID(), "series": own.Series, "number": own.Number}
		s.numbered = true
	}
	data, err := pci.FromGo(fields)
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

	sender := client.Sender{Key: s.key, AgentID: s.queue.agent, Texts: client.TextsPlain}
	under := client.Context{PolicyHash: s.policy.Hash, Region: s.policy.Region, Document: s.policy.Document}
	proof, err := client.Complete(payload, sender, under)
	if err != nil {
		return nil, err
	}

	proof.Texts = sendableTexts(slices.Concat(long, texts))
	return proof, nil
}

// denies predicts whether the region refuses a step by its rules. The call may have been judged by older ones.
func (s *itemSigner) denies(step store.Step) bool {
	var data struct {
		Tool, Operation, Approval string
		Effects                   []effect.Effect
		Cleared                   []string
		Request                   json.RawMessage
		Meta                      struct{ Verdict string }
	}
	if step.To != StateComputing || json.Unmarshal(step.Data, &data) != nil {
		return false
	}

	verdict := effect.Decide(s.policy.Rules, effect.Call{
		Who:     s.queue.who,
		Tool:    cmp.Or(data.Tool, data.Operation),
		Effects: data.Effects,
		Clears:  func(rule *effect.Rule) bool { return slices.Contains(data.Cleared, rule.When.ID) },
		Fits:    func(*effect.Rule) bool { return data.Meta.Verdict != wire.VerdictDenied },
	}).Verdict
	lacksApproval := verdict == effect.Ask && data.Approval == ""
	return verdict == effect.Deny || lacksApproval || data.Request != nil
}
