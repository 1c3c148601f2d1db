package outbox

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/internal/redact"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/governance/budget"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
)

// sessionQueue is the submitter's state of one session: its oldest items, and the chain of their envelopes.
// The chain decides which envelopes are sent again and which steps are signed again.
type sessionQueue struct {
	session, agent string
	chainState
	chain client.Chain[stepID]
	items []*roundItem
	who   *effect.Who // the agent as rules see it; nil if that is not known
	terms string      // see [admission.Terms]; from before the envelopes were sent

	unattended bool // the region has confirmed that it accepts no prompt approval from the agent
}

func newSessionQueue(session string) *sessionQueue {
	return &sessionQueue{session: session, chain: client.NewChain[stepID]()}
}

// chainState is the persistent part of a [sessionQueue].
type chainState struct {
	Tip      wire.Tip                 `json:"tip"`
	Renamed  string                   `json:"renamed,omitempty"`  // session that continues this one
	Outdated bool                     `json:"outdated,omitempty"` // tip and policy must be read from the region
	Results  map[string]callResult    `json:"results,omitempty"`  // of calls that are or may become the tip
	Proofs   map[uint64][]store.Proof `json:"proofs,omitempty"`   // of rejected items that await a stand-in
	Signed   []signedStep             `json:"signed,omitempty"`   // envelopes that may have been sent
	Signer   string                   `json:"signer,omitempty"`   // identifies the key that signed them

	CallDenied bool `json:"call_denied,omitempty"` // the region has denied a call that this machine let run

	Tries    int           `json:"tries,omitempty"`    // re-signed rounds since the last finished item
	Replaced []uint64      `json:"replaced,omitempty"` // items that get a stand-in
	Fallback fallbackState `json:"fallback,omitempty"`
}

// fallbackState tracks whether a queue has fallen back to a new session, because the region refused even a stand-in.
type fallbackState int

const (
	fallbackNone fallbackState = iota
	fallbackDue
	fallbackTried // until an item is finished
)

// signedStep is a stored envelope with the ID of its step.
type signedStep struct {
	stepID
	Submission json.RawMessage `json:"submission"`
}

// stepID identifies the item that an envelope was signed for.
type stepID struct {
	Seq     uint64 `json:"seq"`
	StandIn bool   `json:"stand_in,omitempty"` // see [standInStep]
}

// keyID returns a short identifier of a key: the first bytes of its public key, in hexadecimal.
func keyID(key *pci.PrivateKey) string { return fmt.Sprintf("%.8x", key.Public()) }

// continueInNewSession moves a queue that has no pending envelopes to a new session. The session's ID has a random
// suffix, so that no other agent can open it first.
func (queue *sessionQueue) continueInNewSession(prefix string) {
	queue.Renamed = prefix + store.NewID()
	queue.chain.Reset(wire.Tip{})
}

// ledgerSession returns the ID of the queue's current session in the ledger.
func (queue *sessionQueue) ledgerSession() string { return cmp.Or(queue.Renamed, queue.session) }

// restore continues the queue from a stored [chainState]. Without a valid one, the queue tries to open its session.
func (queue *sessionQueue) restore(body []byte) {
	if json.Unmarshal(body, &queue.chainState) != nil {
		queue.chainState = chainState{}
	}
	queue.chain.Reset(queue.Tip)
	for _, s := range queue.Signed {
		_ = queue.chain.Restore(s.stepID, s.Submission) // a malformed envelope cannot be in the ledger
	}
}

// lastSignedSeq returns the highest sequence number of an item with a pending envelope, or 0 if there is none.
func (queue *sessionQueue) lastSignedSeq() (seq uint64) {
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
			updateRequestNote(tx, item.Item)
		}
		tx.DeleteItem(item.Seq)
		delete(queue.Proofs, item.Seq)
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

	// Without pending envelopes, no other call can become the tip, so only the tip's result is still needed.
	if len(queue.chain.Pending()) == 0 {
		maps.DeleteFunc(queue.Results, func(head string, _ callResult) bool { return head != queue.Tip.Head })
	}

	queue.Signed = nil
	for _, link := range queue.chain.Pending() {
		queue.Signed = append(queue.Signed, signedStep{link.ID, link.Submission})
	}
	tx.PutChain(queue.session, homefile.Encode(&queue.chainState))
}

// prepareQueues fetches what the queues need for signing, and returns those whose agents are not paused. After an
// error, it begins the pauses and returns nil.
func (sub *submitter) prepareQueues(ctx context.Context, queues []*sessionQueue) []*sessionQueue {
	if err := sub.fetchSigningState(ctx, queues); err != nil {
		wait := sub.pace.RecordSubmission(err)
		sub.handleRequestFailure(queues, err, wait)
		return nil
	}

	isPaused := func(queue *sessionQueue) bool { return sub.paused[queue.agent] != nil }
	return slices.DeleteFunc(slices.Clone(queues), isPaused)
}

// fetchSigningState fetches the policy and the session tips if they are missing or outdated, and registers the agents.
func (sub *submitter) fetchSigningState(ctx context.Context, queues []*sessionQueue) error {
	if sub.erasuresOutage != nil {
		return sub.erasuresOutage
	}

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
		if err := sub.withdrawErased(ctx, queue); err != nil {
			return err
		}
		if queue.Outdated {
			if err := sub.fetchTip(ctx, queue); err != nil {
				return err
			}
		}
		sub.checkRegistration(ctx, queue)
	}
	return nil
}

// fetchTip resets a queue that has no pending envelopes to its session's tip in the region. If the session cannot be
// read or belongs to another agent, the queue continues in a new one.
func (sub *submitter) fetchTip(ctx context.Context, queue *sessionQueue) error {
	session, err := sub.region.Session(ctx, queue.ledgerSession())
	switch {
	case errors.Is(err, wire.ErrNotFound):
		queue.chain.Reset(wire.Tip{})
	case isTokenError(err): // this machine may not read the tip, and a new session has none
		queue.continueInNewSession(queue.session + ".")
	case err != nil:
		return err
	case session.Opener != queue.agent: // another agent has guessed the id
		queue.continueInNewSession(queue.session + ".")
	case len(session.Tips) == 0:
		queue.chain.Reset(wire.Tip{State: StateTerminated})
	default:
		queue.chain.Reset(session.Tips[0])
	}

	queue.Outdated = false
	return nil
}

// checkRegistration handles the items that depend on the agent's registration. It registers the agent before a denial
// that starts a session, and sets queue.unattended if an item claims a prompt approval.
func (sub *submitter) checkRegistration(ctx context.Context, queue *sessionQueue) {
	// A denied step does not register a new agent, and the region keeps no request or reputation of an unknown one.
	if queue.chain.Tip().Head == "" && expectsDenial(queue.items[0].Item) {
		_ = sub.EnsureRegistered(ctx, queue.agent) // the item's own step meets the same error
	}

	// The prompt approval may be from before a move to this region.
	queue.unattended = slices.ContainsFunc(queue.items, (*roundItem).claimsPrompt) && sub.isUnattended(ctx, queue.agent)
}

// claimsPrompt reports whether the item is a call that was approved at a prompt.
func (item *roundItem) claimsPrompt() bool {
	return item.Step.To == StateComputing && bytes.Contains(item.Step.Data, []byte(`"approval":"prompt"`))
}

// errChainFull indicates that the rest of a queue's steps must wait for the next round.
var errChainFull = errors.New("the chain is full")

// signQueue signs as many of a queue's steps as its chain has room for.
func (sub *submitter) signQueue(queue *sessionQueue) {
	if queue.chain.Available() == 0 {
		return
	}

	key, err := sub.settings.Key(queue.agent)
	if err != nil {
		sub.denyAgent(queue.agent, explainKeyError(err), false)
		return
	}
	queue.Signer = keyID(key)
	queue.who = sub.Who(queue.agent)

	switch {
	case queue.Fallback == fallbackDue:
		// The session's id may be the cause of the refusals, so the new ID does not contain it.
		queue.Fallback = fallbackTried
		queue.continueInNewSession(sub.SessionPrefix("continued"))
	case queue.chain.Tip().State == StateTerminated:
		// Somebody else ended the session, or the end of its turn overtook a denial.
		queue.continueInNewSession(queue.session + ".")
	}

	for _, item := range queue.items {
		if err := sub.signItem(queue, item, key); err != nil {
			sub.handleSigningFailure(queue, item, err)
			return
		}
	}
}

// handleSigningFailure handles an item that could not be signed, also because of [errChainFull]. If no envelope is
// pending, the item gets a stand-in, or its stand-in counts as refused.
func (sub *submitter) handleSigningFailure(queue *sessionQueue, item *roundItem, err error) {
	switch {
	case len(queue.chain.Pending()) > 0:
		// If the item is at fault, a later round replaces it, when no step is in flight.
	case slices.Contains(queue.Replaced, item.Seq):
		sub.handleRefusedStandIn(queue, err, false)
	default:
		sub.replaceWithStandIn(queue, item, err)
	}
}

// signItem signs the step of an item, or its stand-in.
func (sub *submitter) signItem(queue *sessionQueue, item *roundItem, key *pci.PrivateKey) error {
	signer := itemSigner{submitter: sub, queue: queue, item: item, key: key}
	switch {
	case slices.Contains(queue.Replaced, item.Seq):
		return signer.addEnvelope(stepID{Seq: item.Seq, StandIn: true}, standInStep(item.Item))
	case len(item.Step.Data) == 0:
		return fmt.Errorf("cannot read the step in the record: got record version %d, this binary supports %d",
			item.Version, store.ItemVersion)
	case len(item.Proofs) > 0:
		// A move to another region keeps a rejected item's proofs, but forgets that it needs a stand-in.
		return errors.New("the step was rejected by another region")
	case item.Kind == store.ItemInDoubt && queue.chain.Ahead().State == StateComputing:
		// The region did accept the call, although no receipt arrived in time. So end the call's session with the
		// result that it did not run, instead of recording a denial.
		return signer.addEnvelope(stepID{Seq: item.Seq}, notRunStep(item.Step))
	case item.Effects != nil && queue.CallDenied:
		// No step can follow a denied one, so the result needs a row of its own.
		return signer.addEnvelope(stepID{Seq: item.Seq}, ranAnywayStep(item.Item))
	case item.Effects != nil && queue.chain.Ahead().Head == "" && len(queue.chain.Pending()) > 0:
		return errChainFull // the call's denial is predicted, so wait for its receipt
	case queue.unattended && item.claimsPrompt():
		return errors.New("the call was approved at a prompt, but the agent is not registered as attended " +
			"in this region")
	default:
		return signer.addEnvelope(stepID{Seq: item.Seq}, downgradeLateDenial(item.Item))
	}
}

// itemSigner adds the envelope of one item to the chain of its queue.
type itemSigner struct {
	*submitter
	queue *sessionQueue
	item  *roundItem
	key   *pci.PrivateKey
}

// addEnvelope completes, redacts and signs a step, and appends its envelope to the chain. It returns [errChainFull] if
// the chain has no room or already ends its session.
func (s *itemSigner) addEnvelope(id stepID, step store.Step) error {
	chain := s.queue.chain
	if chain.Available() == 0 || chain.Ahead().State == StateTerminated {
		return errChainFull
	}

	stored, err := pci.Parse(s.redactCredentials(step.Data), pci.Limits{})
	if err != nil {
		return err
	}

	fields := s.buildFields(stored)
	attachments := withholdRefusedAttachments(fields, stored, step.Attachments)

	data, err := pci.FromGo(fields)
	if err != nil {
		return err
	}

	next := client.Step[stepID]{
		ID:      id,
		Payload: &client.Payload{Action: action.SessionTransition, Data: data},
		Denied:  s.predictsDenial(step),
	}
	_, err = chain.Sign(next, func(payload *client.Payload) (*client.Proof, error) {
		proof, err := s.signPayload(payload, attachments)
		if err == nil && step.To == StateComputing {
			s.queue.rememberResult(proof, parseCallResult(stored))
		}
		return proof, err
	})
	return err
}

// rememberResult keeps the result of a call for the next step, which reports it. Even a call whose denial is predicted
// may become the tip.
func (queue *sessionQueue) rememberResult(call *client.Proof, result callResult) {
	if queue.Results == nil {
		queue.Results = map[string]callResult{}
	}
	queue.Results[fmt.Sprintf("%x", call.Envelope.Digest())] = result
}

// buildFields returns the fields of a stored step, plus those that depend on its position in the session.
func (s *itemSigner) buildFields(stored pci.Value) map[string]any {
	fields := redact.Fields(stored)
	fields["session"] = s.queue.ledgerSession()
	if serial := s.item.Serial; serial.Number > 0 {
		fields["serial"] = map[string]any{"machine": s.settings.ID(), "series": serial.Series, "number": serial.Number}
	}

	parent := s.queue.chain.Ahead()
	if _, isValidTier := budget.ParseTier(s.item.Tier); isValidTier && parent.Head == "" {
		fields["tier"] = s.item.Tier
	}
	if parent.State != StateComputing {
		return fields
	}

	// A call that was submitted before it ran has its result in the item that closes its session.
	previous := s.queue.Results[parent.Head]
	if previous.Result == "" && s.item.Step.To == StateTerminated {
		previous = parseCallResult(stored)
	}
	if previous.Result != "" {
		fields["previous"] = previous.Result
	}
	if previous.Flawed {
		fields["observation"] = observedFlawed
	}
	return fields
}

// signPayload signs a payload under the current policy, and returns the proof with its attachments.
func (s *itemSigner) signPayload(payload *client.Payload, attachments []attachment.Attachment) (*client.Proof, error) {
	sender := client.Sender{Key: s.key, AgentID: s.queue.agent, Attachments: client.AttachmentsPlain}
	signingContext := client.Context{PolicyHash: s.policy.Hash, Region: s.policy.Region, Document: s.policy.Document}
	proof, err := client.Complete(payload, sender, signingContext)
	if err != nil {
		return nil, err
	}

	proof.Attachments = attachments
	return proof, nil
}

// predictsDenial reports whether the region's rules will deny a step. It evaluates them again, because the call may
// have been evaluated under older ones. It assumes that the call is within its limits, unless this machine gave it a
// verdict such as "denied".
func (s *itemSigner) predictsDenial(step store.Step) bool {
	var data struct {
		Tool, Approval string
		Effects        []effect.Effect
		Cleared        []string
		Request        json.RawMessage
		Meta           struct{ Verdict string }
	}
	if step.To != StateComputing || json.Unmarshal(step.Data, &data) != nil {
		return false
	}

	verdict := effect.Decide(s.policy.Rules, effect.Call{
		Who:     s.queue.who,
		Tool:    data.Tool,
		Effects: data.Effects,
		Clears:  func(rule *effect.Rule) bool { return slices.Contains(data.Cleared, rule.When.ID) },
		Fits:    func(*effect.Rule) bool { return data.Meta.Verdict == "" },
	}).Verdict
	lacksApproval := verdict == effect.Ask && data.Approval == ""
	return verdict == effect.Deny || lacksApproval || data.Request != nil
}
