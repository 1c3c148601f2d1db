package main

import (
	"bytes"
	"cmp"
	"fmt"
	"maps"
	"slices"

	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/guard/leaderanalysis"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/test/kit/testregion"
)

// provenCall is what a verifier must report about the call of a valid bundle. It must report nothing for an empty
// field.
type provenCall struct {
	Verdict   outcome.Verdict `json:"verdict"`
	Approval  string          `json:"approval,omitempty"`
	Approver  string          `json:"approver,omitempty"`
	Bound     bool            `json:"bound,omitempty"`
	Request   string          `json:"request,omitempty"`
	Arguments string          `json:"arguments,omitempty"`
	Policy    string          `json:"policy_hash,omitempty"`
	Result    string          `json:"result,omitempty"`
}

const (
	refund900  = `{"amount":900,"order":"A-1042"}`
	refund1    = `{"amount":1,"order":"A-1042"}`
	shopPolicy = `version: 1
disclose: []
rules:
- {name: payment, ask: {tool: refund}, by: "team:finance"}
- {name: mail, ask: {tool: mail}}`
)

// shop is a region in which refunds need the approval of fay.
type shop struct {
	*testregion.Region
	forger   *forger
	bot, fay *fsmtest.Sender
	sessions int
	unsigned *entry.UnsignedCheckpoint
}

// payment is an approved refund that has run.
type payment struct {
	id                  string
	input, request      attachment.Attachment
	asked, granted, ran fsm.Receipt
	grant               map[string]any
}

func (f *forger) newShop(region string) *shop {
	fed := fsmtest.New(4, 1, func(d *federation.Document) { d.Constitution = fsmtest.Constitution(shopPolicy) })
	r := testregion.New(f.t, fed, region)
	return &shop{Region: r, forger: f, bot: r.Enroll("bot", "shop"), fay: r.Enroll("fay", "fay", "finance")}
}

func paymentEffects() []any {
	return []any{map[string]any{"does": "send", "what": "money", "where": "remote"}}
}

func requestFor(arguments string) string { return `{"tool":"refund","args":` + arguments + "}" }

// call submits a call in a new session. The leader gets the attachments.
func (s *shop) call(tool string, attachments []attachment.Attachment, more ...any) fsm.Receipt {
	s.sessions++
	data := fsmtest.Transition(fmt.Sprint("s", s.sessions), "computing", append(more, "tool", tool, "region", s.Name)...)
	proof := s.bot.Sign(action.SessionTransition, data, fmt.Sprintf("%x", s.Document().Digest()))
	analysis := leaderanalysis.New(s.Machine.Policy()).Analyze(proof.Payload.Data, attachments, 0)
	return s.Apply(fsm.EncodeProofs(s.Now, [][]byte{proof.Canonical()}, analysis)).Receipts[0]
}

// submitNextStep submits the step after another one.
func (s *shop) submitNextStep(after fsm.Receipt, to string, more ...any) fsm.Receipt {
	return s.Submit(s.bot.Sign(action.SessionTransition, fsmtest.Transition(after.Session, to, more...), after.Head))[0]
}

// pay asks with a text, gets the approval, and runs with the arguments. The region receives those only if disclosed.
func (s *shop) pay(text, arguments string, disclosed bool) *payment {
	salt := byte(s.sessions)
	paid := &payment{
		input:   attachment.Attachment{Salt: [32]byte{1, salt}, Text: arguments},
		request: attachment.Attachment{Salt: [32]byte{2, salt}, Text: text},
	}
	paid.id = fmt.Sprintf("%x", paid.request.Sum())
	terms := []any{"input", paid.input.PrivateFields(), "effects", paymentEffects()}
	paid.grant = map[string]any{
		"region": s.Name, "agent_id": "bot", "call": paid.id, "effects": paymentEffects(), "until": s.Now + 1, "once": true,
	}

	var sent []attachment.Attachment
	if disclosed {
		terms[1] = must(paid.input.Digest()).Fields()
		sent = append(sent, paid.input)
		paid.grant["binding"] = s.Binding("refund", terms...)
	}

	paid.asked = s.call("refund", sent, append(terms, "request", must(paid.request.Digest()).Fields())...)
	paid.grant["request"] = paid.asked.Index
	paid.granted = s.Accept(s.fay.Sign(action.ApprovalGrant, paid.grant, ""))
	if paid.ran = s.call("refund", sent, append(terms, "approval", paid.id)...); !paid.ran.Accepted() {
		s.forger.t.Fatalf("the approved refund was denied: %s", paid.ran.Message())
	}
	return paid
}

// bundle returns the bundle of an entry with those of two others, where 0 stands for none.
func (s *shop) bundle(index, approval, result int64, attachments ...attachment.Attachment) *certificate.Bundle {
	b := s.Bundle(s.unsigned, index, "")
	b.Attachments = attachments
	if approval != 0 {
		b.Approval = &s.Bundle(s.unsigned, approval, "").Entry
	}
	if result != 0 {
		b.Result = &s.Bundle(s.unsigned, result, "").Entry
	}
	return b
}

// addValidCase adds a valid bundle. The call was evaluated under the shop's constitution.
func (s *shop) addValidCase(name string, b *certificate.Bundle, want provenCall) {
	want.Verdict = cmp.Or(want.Verdict, outcome.Allowed)
	want.Policy = s.Document().Constitution.PolicyHash()
	s.forger.add(name, "", s.Fed, b)
	s.forger.Cases[len(s.forger.Cases)-1].Proves = &want
}

// rewriteLedger returns a bundle under a certificate of the ledger as a lying quorum has changed it.
func (s *shop) rewriteLedger(b *certificate.Bundle, change func(ledger []*entry.Entry)) *certificate.Bundle {
	view := s.View()
	var ledger []*entry.Entry
	for index := range s.unsigned.Size {
		ledger = append(ledger, must(view.Entry(index)))
	}
	change(ledger)

	var stored []tlog.Hash
	hashes := tlog.HashReaderFunc(func(indexes []int64) (found []tlog.Hash, _ error) {
		for _, index := range indexes {
			found = append(found, stored[index])
		}
		return found, nil
	})
	for index, e := range ledger {
		stored = append(stored, must(tlog.StoredHashes(int64(index), e.AppendCanonical(nil), hashes))...)
	}

	for _, in := range []*certificate.Included{&b.Entry, b.Approval, b.Result} {
		if in != nil {
			in.Data = ledger[in.Index].AppendCanonical(nil)
			in.Path = must(tlog.ProveRecord(s.unsigned.Size, in.Index, hashes))
		}
	}

	point := s.unsigned.Checkpoint()
	point.Root = must(tlog.TreeHash(s.unsigned.Size, hashes))
	b.Certificate = testregion.Certify(s.forger.t, s.Fed, point)
	return b
}

// forgeSignature changes a proof after it was signed, and corrects the head that names it.
func forgeSignature(e *entry.Entry) {
	text := bytes.Replace(e.Envelope.Canonical(), []byte(`"snr_score":1.0`), []byte(`"snr_score":0.96`), 1)
	e.Envelope = must(pci.Decode(text))
	if e.Outcome.Head != "" {
		e.Outcome.Head = fmt.Sprintf("%x", e.Envelope.Digest())
	}
}

// addApprovedCallCases adds a whole bundle, what remains valid if parts are removed, and what its holder can forge.
func (f *forger) addApprovedCallCases() {
	s := f.newShop("a")
	paid := s.pay(requestFor(refund900), refund900, true)
	ended := s.submitNextStep(paid.ran, "terminated", "previous", "done")
	other := s.pay(requestFor(refund900), refund900, true)
	s.unsigned = s.Seal()

	ran, granted := paid.ran.Index, paid.granted.Index
	whole := func() *certificate.Bundle { return s.bundle(ran, granted, ended.Index, paid.input, paid.request) }
	all := provenCall{
		Approval: "signed", Approver: "fay", Bound: true, Request: paid.request.Text, Arguments: refund900, Result: "done",
	}
	bare := provenCall{Approval: "signed", Approver: "fay", Bound: true, Result: "done"}
	s.addValidCase("an approved call", whole(), all)
	s.addValidCase("an approved call without its arguments", s.bundle(ran, granted, ended.Index), bare)
	s.addValidCase("a request without the input to compare it with", s.bundle(ran, granted, ended.Index, paid.request), bare)
	s.addValidCase("a stripped approval", s.bundle(ran, 0, ended.Index, paid.input),
		provenCall{Approval: "not included", Arguments: refund900, Result: "done"})
	s.addValidCase("a stripped result", s.bundle(ran, granted, 0),
		provenCall{Approval: "signed", Approver: "fay", Bound: true, Result: "not included"})
	s.addValidCase("a call that waits", s.bundle(paid.asked.Index, 0, 0, paid.input),
		provenCall{Verdict: outcome.Held, Arguments: refund900})

	f.add("another approver", "inclusion", s.Fed, s.bundle(ran, 0, 0), `"approver":"fay"`, `"approver":"eve"`)
	f.add("changed arguments", "attachments", s.Fed, s.bundle(ran, granted, 0, paid.input), "A-1042", "A-1043")
	f.add("a changed request", "attachments", s.Fed, s.bundle(ran, granted, 0, paid.request), "A-1042", "A-1043")
	f.add("a request twice", "attachments", s.Fed, s.bundle(ran, granted, 0, paid.request, paid.request))
	f.add("a request without its approval", "attachments", s.Fed, s.bundle(ran, 0, 0, paid.input, paid.request))
	f.add("the request of another call", "attachments", s.Fed, s.bundle(ran, granted, 0, paid.input, other.request))
	f.add("the arguments of another call", "attachments", s.Fed, s.bundle(ran, granted, 0, other.input))
	f.add("a changed approval", "approval", s.Fed, whole(), `"once":true`, `"once":false`)
	f.add("an approval with an unknown field", "form", s.Fed, whole(), `"approval":{`, `"approval":{"a":1,`)
	f.add("the approval of an equal call", "approval", s.Fed, s.bundle(ran, other.granted.Index, 0))
	f.add("an approval beside the call that asked", "approval", s.Fed, s.bundle(paid.asked.Index, granted, 0))
	f.add("an approval beside an entry without a proof", "approval", s.Fed, s.bundle(0, granted, 0))

	// Region b has the same agents and the same call, at the same index.
	abroad := f.newShop("b")
	abroad.pay(requestFor(refund900), refund900, true)
	abroad.unsigned = abroad.Seal()
	mixed := whole()
	mixed.Approval = abroad.bundle(ran, granted, 0).Approval
	f.add("an approval from the ledger of another region", "approval", s.Fed, mixed)

	f.addRewrittenApprovalCases(s, paid, other)
}

// addRewrittenApprovalCases adds what a quorum can certify without the approver's key, or with other proofs of the
// approver.
func (f *forger) addRewrittenApprovalCases(s *shop, paid, other *payment) {
	ran, granted := paid.ran.Index, paid.granted.Index
	signed := func(name, field string, value any) func([]*entry.Entry) {
		data := maps.Clone(paid.grant)
		data[field] = value
		if value == nil {
			delete(data, field)
		}
		return func(ledger []*entry.Entry) { ledger[granted].Envelope = s.fay.Sign(name, data, "") }
	}

	for _, c := range []struct {
		name, fails string
		change      func(ledger []*entry.Entry)
	}{
		{"an approval that was signed again", "", signed(action.ApprovalGrant, "until", s.Now+2)},
		{"an approval that fay did not sign", "approval", func(l []*entry.Entry) { forgeSignature(l[granted]) }},
		{"a rejection as an approval", "approval", signed(action.ApprovalEnd, "once", true)},
		{"an approval for another region", "approval", signed(action.ApprovalGrant, "region", "b")},
		{"an approval for another id", "approval", signed(action.ApprovalGrant, "call", other.id)},
		{"an approval for other arguments", "approval", signed(action.ApprovalGrant, "binding", other.grant["binding"])},
		{"an approval for no arguments", "approval", signed(action.ApprovalGrant, "binding", nil)},
		{"an approval that had expired", "approval", signed(action.ApprovalGrant, "until", s.Now)},
		{"a standing approval as that of a call", "approval", signed(action.ApprovalGrant, "rule", "payment")},
		{"an approval that the region denied", "approval", func(l []*entry.Entry) { l[granted].Outcome.Code = 6 }},
		{"an approval beside a denied call", "approval", func(l []*entry.Entry) {
			l[ran].Outcome.Code, l[ran].Outcome.Verdict = 6, outcome.Denied
		}},
		{"a bound approval for a private call", "approval", func(l []*entry.Entry) { l[ran].Analysis = nil }},
		{"an outcome that names another approver", "approval", func(l []*entry.Entry) { l[ran].Outcome.Ruling.Approver = "eve" }},
		{"an outcome that names another approval", "approval", func(l []*entry.Entry) { l[ran].Outcome.Ruling.Grant-- }},
		{"an approval beside a prompt approval", "approval", func(l []*entry.Entry) { l[ran].Outcome.Ruling.Approval = "prompt" }},
	} {
		f.add(c.name, c.fails, s.Fed, s.rewriteLedger(s.bundle(ran, granted, 0), c.change))
	}

	later := other.granted.Index
	f.add("an approval after the call", "approval", s.Fed, s.rewriteLedger(s.bundle(ran, later, 0), func(l []*entry.Entry) {
		l[later].Envelope = l[granted].Envelope
		l[ran].Outcome.Ruling.Grant = later
	}))
	s.addValidCase("a prompt approval", s.rewriteLedger(s.bundle(ran, 0, 0), func(l []*entry.Entry) {
		l[ran].Outcome.Ruling.Approval = outcome.ApprovalPrompt
	}), provenCall{Approval: "prompt", Result: "not included"})

	// The policy gate has not passed this proof, so its hash is only a claim.
	f.add("a call that was denied before the policy gate", "", s.Fed, s.rewriteLedger(s.bundle(ran, 0, 0), func(l []*entry.Entry) {
		l[ran].Outcome.Proof = outcome.Proof{Code: pci.RejectPolicyMismatch}
		l[ran].Outcome.Verdict = outcome.Denied
	}))
	f.Cases[len(f.Cases)-1].Proves = &provenCall{Verdict: outcome.Denied}
}

// addLyingAgentCases adds calls whose requests say something else than their input. The region accepts all of them.
func (f *forger) addLyingAgentCases() {
	s := f.newShop("a")
	bound := s.pay(requestFor(refund1), refund900, true)
	private := s.pay(requestFor(refund1), refund900, false)
	otherTool := s.pay(`{"tool":"lookup","args":`+refund900+"}", refund900, true)
	ambiguous := s.pay(requestFor(`{"amount":1,"amount":900,"order":"A-1042"}`), refund900, true)
	spelled := s.pay(requestFor(`{ "order": "\u0041-1042", "amount": 900 }`), refund900, true)
	plain := s.pay(requestFor(`{"input":"all"}`), `"all"`, true)

	id := fmt.Sprintf("%064d", 1)
	rule := map[string]any{"region": "a", "agent_id": "bot", "call": id, "rule": "mail"}
	standing := s.Accept(s.Enroll("ada", "shop", "support").Sign(action.ApprovalGrant, rule, ""))
	mailed := s.call("mail", nil, "input", map[string]any{"to": "bob"}, "approval", id)
	s.unsigned = s.Seal()

	with := func(paid *payment, attachments ...attachment.Attachment) *certificate.Bundle {
		return s.bundle(paid.ran.Index, paid.granted.Index, 0, attachments...)
	}
	both := func(paid *payment) *certificate.Bundle { return with(paid, paid.input, paid.request) }
	byFay := func(isBound bool, request, arguments string) provenCall {
		return provenCall{
			Approval: "signed", Approver: "fay", Bound: isBound, Request: request, Arguments: arguments,
			Result: "not included",
		}
	}

	f.add("a request with other arguments than the input", "attachments", s.Fed, both(bound))
	f.add("a request for another tool", "attachments", s.Fed, both(otherTool))
	f.add("a request with an argument twice", "attachments", s.Fed, both(ambiguous))
	s.addValidCase("a false request without the input", with(bound, bound.request), byFay(true, "", ""))
	s.addValidCase("the request of a private call", with(private, private.request), byFay(false, private.request.Text, ""))
	f.add("arguments beside a private input", "attachments", s.Fed, with(private, private.input))
	s.addValidCase("a request in another spelling", both(spelled), byFay(true, spelled.request.Text, refund900))
	s.addValidCase("an input that is no object", both(plain), byFay(true, plain.request.Text, `"all"`))
	s.addValidCase("a standing approval", s.bundle(mailed.Index, standing.Index, 0),
		provenCall{Approval: "standing", Approver: "ada", Arguments: `{"to":"bob"}`, Result: "not included"})
}

// addResultCases adds each way in which a call can end, and steps that only seem to end it.
func (f *forger) addResultCases() {
	s := f.newShop("a")
	says := func(result string) []any { return []any{"meta", map[string]any{"result": result}} }
	lookup := func(more ...any) fsm.Receipt { return s.call("lookup", nil, append(more, "input", "A-1042")...) }
	ended := func(result string) provenCall { return provenCall{Arguments: `"A-1042"`, Result: result} }
	type ending struct {
		name, want string
		call, end  fsm.Receipt
	}
	endedBy := func(name, want string, own []any, to string, more ...any) ending {
		call := lookup(own...)
		return ending{name, want, call, s.submitNextStep(call, to, more...)}
	}
	endings := []ending{
		endedBy("a call that failed", "failed", nil, "terminated", "previous", "failed"),
		endedBy("a result in the next call", "done", nil, "computing", "previous", "done", "tool", "lookup"),
		endedBy("a step to validated", "done", nil, "validated"),
		endedBy("a step to failed", "failed", nil, "failed"),
		endedBy("a call that did not run", "blocked", nil, "terminated", says("blocked")...),
		endedBy("a call that returned later", "returned", nil, "terminated", says("returned")...),
		endedBy("a session that ended without a result", "not reported", nil, "terminated"),
		endedBy("the result of the next call", "not reported", nil, "computing", append(says("done"), "tool", "lookup")...),
		endedBy("a call that ran although it says blocked", "done", says("blocked"), "terminated", "previous", "done"),
	}

	record := func(verdict string) fsm.Receipt {
		return s.Submit(s.bot.Sign(action.SessionTransition, map[string]any{
			"region": "a", "session": verdict, "to": "suspended", "tool": "refund", "meta": map[string]any{"verdict": verdict},
		}, fmt.Sprintf("%x", s.Document().Digest())))[0]
	}
	recorded := record("denied")
	afterRecorded := s.submitNextStep(recorded, "terminated", says("done")...)
	prompted := record("prompted")
	afterPrompt := s.submitNextStep(prompted, "terminated", says("done")...)
	returned := endedBy("", "", says("returned"), "terminated", "previous", "done")
	afterwards := endedBy("", "", says("done"), "terminated", "previous", "failed")
	open := lookup()
	forked := lookup()
	branch := s.Accept(s.bot.Sign(action.SessionBranch, map[string]any{"session": forked.Session, "name": "b"}, forked.Head))
	onBranch := s.submitNextStep(branch, "terminated", "previous", "done")
	denied := s.submitNextStep(forked, "computing", "previous", "done", "tool", "refund")
	s.unsigned = s.Seal()

	for _, e := range endings {
		s.addValidCase(e.name, s.bundle(e.call.Index, 0, e.end.Index), ended(e.want))
	}
	s.addValidCase("a call that was recorded with its result", s.bundle(afterwards.call.Index, 0, 0), ended("done"))
	s.addValidCase("a call without a later step", s.Bundle(s.unsigned, 0, open.Session), ended("not reported"))
	s.addValidCase("a call without a later step, and without the state", s.bundle(open.Index, 0, 0), ended("not included"))
	s.addValidCase("a call that says blocked, without its result", s.bundle(endings[len(endings)-1].call.Index, 0, 0),
		ended("not included"))

	f.add("a call that was only recorded", "", s.Fed, s.bundle(recorded.Index, 0, 0))
	f.Cases[len(f.Cases)-1].Proves = &provenCall{Verdict: outcome.Recorded, Result: "blocked"}
	f.add("a result for a call that was recorded as blocked", "result", s.Fed, s.bundle(recorded.Index, 0, afterRecorded.Index))
	f.add("a prompted call with a later result", "", s.Fed, s.bundle(prompted.Index, 0, afterPrompt.Index))
	f.Cases[len(f.Cases)-1].Proves = &provenCall{Verdict: outcome.Recorded, Result: "done"}
	f.add("a prompted call without its result", "", s.Fed, s.bundle(prompted.Index, 0, 0))
	f.Cases[len(f.Cases)-1].Proves = &provenCall{Verdict: outcome.Recorded, Result: "not included"}
	s.addValidCase("a call that returned", s.bundle(returned.call.Index, 0, 0), ended("returned"))
	f.add("a success after a call that returned", "result", s.Fed, s.bundle(returned.call.Index, 0, returned.end.Index))
	f.add("a call with an unknown verdict", "entry", s.Fed, s.rewriteLedger(s.bundle(recorded.Index, 0, 0), func(l []*entry.Entry) {
		l[recorded.Index].Outcome.Verdict = "approved"
	}))

	failed, done := endings[0], endings[1]
	f.add("a changed result", "result", s.Fed, s.bundle(failed.call.Index, 0, failed.end.Index),
		`"previous":"failed"`, `"previous":"done"`)
	f.add("the result of another session", "result", s.Fed, s.bundle(failed.call.Index, 0, done.end.Index))
	f.add("a call as its own result", "result", s.Fed, s.bundle(done.end.Index, 0, done.end.Index))
	f.add("a second result", "result", s.Fed, s.bundle(afterwards.call.Index, 0, afterwards.end.Index))
	f.add("a branch as a result", "result", s.Fed, s.bundle(forked.Index, 0, branch.Index))
	f.add("the result on a branch", "result", s.Fed, s.bundle(forked.Index, 0, onBranch.Index))
	f.add("a result in a denied step", "result", s.Fed, s.bundle(forked.Index, 0, denied.Index))
	f.add("a result that the agent did not sign", "result", s.Fed,
		s.rewriteLedger(s.bundle(failed.call.Index, 0, failed.end.Index), func(l []*entry.Entry) { forgeSignature(l[failed.end.Index]) }))

	hidden := s.bundle(failed.call.Index, 0, 0)
	hidden.State = s.Bundle(s.unsigned, 0, open.Session).State
	f.add("the state of another session in place of a result", "state", s.Fed, hidden)

	if slices.ContainsFunc(endings, func(e ending) bool { return !e.end.Accepted() }) || !denied.HasEntry {
		f.t.Errorf("a step did not get the entry that its case needs: %+v, %+v", endings, denied)
	}
}

// addAnchoredCallCases adds an approved call in a child federation. Its other entries are under the child's certificate
// too.
func (f *forger) addAnchoredCallCases() {
	policy := func(d *federation.Document) { d.Constitution = fsmtest.Constitution(shopPolicy) }
	parent, child := fsmtest.New(4, 1), fsmtest.NewChild("acme", 4, policy)
	r := testregion.New(f.t, child.Federation, "a")
	s := &shop{Region: r, forger: f, bot: r.Enroll("bot", "shop"), fay: r.Enroll("fay", "fay", "finance")}
	paid := s.pay(requestFor(refund900), refund900, true)
	ended := s.submitNextStep(paid.ran, "terminated", "previous", "done")
	s.unsigned = s.Seal()

	through := testregion.Anchor(f.t, parent, child, s.bundle(paid.ran.Index, paid.granted.Index, ended.Index, paid.input))
	through.Constitution = child.Document.CanonicalConstitution()
	f.add("an approved call in a child", "", parent, through)
	added := &f.Cases[len(f.Cases)-1]
	added.Ledger = "test/a > acme > acme/a"
	added.Proves = &provenCall{
		Verdict:  outcome.Allowed,
		Approval: "signed", Approver: "fay", Bound: true, Arguments: refund900, Result: "done",
		Policy: child.Document.Constitution.PolicyHash(),
	}

	through.Approval = &through.Anchors[0]
	f.add("an entry of the parent as the approval", "approval", parent, through)
}
