package verify_test

import (
	"bytes"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"maps"
	"math"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/guard/leaderanalysis"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/protocol/merkle"
	"github.com/bizra/bizra/sdk/go/verify"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/testregion"
)

var rewrite = flag.Bool("rewrite", false, "rewrite "+permissionsFile)

// permissionsFile has the cases of this test, for the Python and TypeScript SDKs.
const permissionsFile = "../../../test/testdata/vectors/permissions.json"

var signedKey = strings.Repeat("ab", 32)

type permissions struct {
	Key       string            `json:"key"` // of every permitted call
	Documents map[string]string `json:"documents"`
	Bundles   map[string]string `json:"bundles"`
	Cases     []permission      `json:"cases"`
}

type permission struct {
	Name            string `json:"name"`
	Bundle          string `json:"bundle"`
	Document        string `json:"document"`
	Region          string `json:"region"`
	Agent           string `json:"agent"`
	Tool            string `json:"tool"`
	Arguments       string `json:"arguments"`
	MaxAgeSeconds   int64  `json:"max_age_seconds"`
	AllowUnattested bool   `json:"allow_unattested"`
	Refused         string `json:"refused"` // a part of the error; "" if the call is permitted
}

// refundRegion is a region in which refunds above 100 require approval, and those above 1,000 are denied.
type refundRegion struct {
	*testregion.Region
	t *testing.T
}

func newRefundRegion(t *testing.T, regions int) refundRegion {
	rules := fsmtest.Constitution(`
version: 1
disclose: []
rules:
  - {name: large, ask: {tool: refund}, when: "args.amount > 100"}
  - {name: huge, deny: {tool: refund}, when: "args.amount > 1000"}`)
	fed := fsmtest.New(regions, 1, func(d *federation.Document) { d.Constitution = rules }, fsmtest.OpenRegistration)
	return refundRegion{testregion.New(t, fed, "a"), t}
}

// refundBundle returns the bundle of a refund of 90. changes replace fields of its data.
func (s refundRegion) refundBundle(agent *fsmtest.Sender, key string, changes map[string]any) string {
	text := attachment.Attachment{Text: key}
	digest, err := text.Digest()
	check.NoError(s.t, err)

	data := map[string]any{
		"region": "a", "session": fmt.Sprint("s", s.View().CheckpointCount()), "to": "computing", "tool": "refund",
		"input": map[string]any{"amount": 90, "order": "A-1"},
		"meta":  map[string]any{"key": digest.Fields()},
	}
	maps.Copy(data, changes)
	receipt := s.Submit(agent.Sign(action.SessionTransition, data, agent.Document))[0]

	unsigned := s.Seal()
	s.Apply(fsm.EncodeCertify(unsigned.Number, s.Certify(unsigned)))

	bundle := s.Bundle(unsigned, receipt.Index, "")
	if _, replaced := changes["meta"]; !replaced {
		bundle.Attachments = []attachment.Attachment{text}
	}
	encoded, err := bundle.Marshal()
	check.NoError(s.t, err)
	return string(encoded)
}

// edited returns a bundle as a later release might write it: with another entry, which a quorum has certified.
func (s refundRegion) edited(text, old, replacement string) string {
	bundle := check.Must(certificate.ParseBundle([]byte(text)))
	if !bytes.Contains(bundle.Entry.Data, []byte(old)) {
		s.t.Fatalf("there is no %s in %s", old, bundle.Entry.Data)
	}
	changed := bytes.Replace(bundle.Entry.Data, []byte(old), []byte(replacement), 1)
	bundle.Entry.Data = check.Must(pci.Parse(changed, pci.Limits{DepthMax: pci.DepthMax + 1})).AppendCanonical(nil)

	// The entry is the last of its tree, so all siblings are on its left.
	point := check.Must(checkpoint.ParseUnverified(bundle.Certificate))
	point.Root = merkle.LeafHash(bundle.Entry.Data)
	for _, sibling := range bundle.Entry.Path {
		point.Root = tlog.NodeHash(sibling, point.Root)
	}
	bundle.Certificate = testregion.Certify(s.t, s.Fed, point)
	return string(check.Must(bundle.Marshal()))
}

// register returns an attended agent that an operator has registered.
func (s refundRegion) register(id string) *fsmtest.Sender {
	return s.registerSender(s.Fed.Agent(id, s.Now))
}

func (s refundRegion) registerSender(agent *fsmtest.Sender) *fsmtest.Sender {
	id := agent.AgentID
	operator := s.Fed.Operator("a", s.Now)
	ownNonce := func(draft *pci.Draft) { draft.Nonce = agent.Key.Public() }
	s.Accept(operator.Sign(action.AgentRegister, map[string]any{
		"region": "a", "agent_id": id, "agent_type": "PAT", "public_key": fmt.Sprintf("%x", agent.Key.Public()),
		"owner": "shop", "attended": true,
	}, "", ownNonce))
	return agent
}

// bundlesAfterPolicyChanges returns two bundles whose documents begin after the first one. Before the second, another
// region has rotated its keys.
func bundlesAfterPolicyChanges(t *testing.T) (sameKeys, newKeys string) {
	region := newRefundRegion(t, 4)
	bot := region.register("bot")
	bundle := func() string {
		bot.Follow(region.Document())
		parsed := check.Must(certificate.ParseBundle([]byte(region.refundBundle(bot, signedKey, nil))))

		// A node drops the oldest documents in this way once they exceed its limit.
		parsed.Documents = []entry.Adoption{{Document: region.Document().Canonical()}}
		return string(check.Must(parsed.Marshal()))
	}

	for edit := range 3 {
		region.Adopt(func(d *federation.Document) {
			d.Constitution.Rules = slices.Clone(d.Constitution.Rules)
			d.Constitution.Rules[0].Message = fmt.Sprint("Edit ", edit, ".")
		})
	}
	sameKeys = bundle()

	region.AdoptNewKeys("b")
	return sameKeys, bundle()
}

func makePermissions(t *testing.T) permissions {
	four, one := newRefundRegion(t, 4), newRefundRegion(t, 1)
	bot := four.register("bot")
	amount := func(value any) map[string]any {
		return map[string]any{"input": map[string]any{"amount": value, "order": "A-1"}}
	}
	prompted := amount(900)
	prompted["approval"] = "prompt"

	// These have the ID that an instance of an invitation would have.
	imitate := func(name string) *fsmtest.Sender {
		agent := four.Fed.Agent(name, four.Now)
		agent.AgentID = grant.NameFor(name, agent.Key.Public())
		return agent
	}
	pods := testregion.NewPods(t, four.Now)

	// An operator has registered this one, so it has an owner too.
	lookalike := four.registerSender(imitate("store"))

	bundles := map[string]string{
		"allowed":     four.refundBundle(bot, signedKey, nil),
		"held":        four.refundBundle(bot, signedKey, amount(900)),
		"denied":      four.refundBundle(bot, signedKey, amount(9000)),
		"recorded":    four.refundBundle(bot, signedKey, map[string]any{"to": "suspended"}),
		"prompt":      four.refundBundle(bot, signedKey, prompted),
		"no key":      four.refundBundle(bot, signedKey, map[string]any{"meta": map[string]any{}}),
		"short key":   four.refundBundle(bot, "ab", nil),
		"large ID":    four.refundBundle(bot, signedKey, map[string]any{"input": map[string]any{"amount": 1, "id": 1<<53 + 1}}),
		"imitation":   four.refundBundle(imitate("shop"), signedKey, nil),
		"lookalike":   four.refundBundle(lookalike, signedKey, nil),
		"workstation": four.refundBundle(four.register("mac.python"), signedKey, nil),
		"dotted":      four.refundBundle(four.Fed.Agent("pc.python", four.Now), signedKey, nil),
		"self-named":  four.refundBundle(four.Fed.Agent("support", four.Now), signedKey, nil),
		"alone":       one.refundBundle(one.register("bot"), signedKey, nil),
		"instance":    refundRegion{pods.Region, t}.refundBundle(pods.Join("pod"), signedKey, map[string]any{"tool": "credit"}),
		"private": four.refundBundle(bot, signedKey, map[string]any{
			"tool": "credit", "input": map[string]any{"digest": "00", "ref": "00"},
		}),
		"unreadable": four.refundBundle(bot, signedKey, map[string]any{"tool": "credit", "input": ""}),
	}
	bundles["another key"] = strings.Replace(bundles["allowed"], signedKey, strings.Repeat("ba", 32), 1)
	bundles["new field"] = four.edited(bundles["allowed"], `"kind":"proof"`, `"kind":"proof","cost":{"cents":1}`)
	bundles["new tier"] = four.edited(bundles["allowed"], `"tier":"`, `"tier":"x`)
	bundles["new version"] = four.edited(bundles["allowed"], `"v":1`, `"v":2`)
	bundles["new gap"] = four.edited(bundles["allowed"], `"guard":`, `"gap":"encrypted","guard":`)
	bundles["new approval"] = four.edited(bundles["prompt"], `"approval":"prompt","approver"`, `"approval":"voice","approver"`)
	bundles["changed policy"], bundles["changed keys"] = bundlesAfterPolicyChanges(t)

	return permissions{
		Key:     signedKey,
		Bundles: bundles,
		Cases:   listPermissions(),
		Documents: map[string]string{
			"four": string(four.Document().Canonical()),
			"one":  string(one.Document().Canonical()),
			"pods": string(pods.Document().Canonical()),
		},
	}
}

func listPermissions() (cases []permission) {
	const century = 100 * 365 * 24 * 3600
	add := func(name, bundle, refused string, change func(*permission)) {
		one := permission{
			Name: name, Bundle: bundle, Document: "four", Region: "a", Agent: "bot", Tool: "refund",
			Arguments: `{"order":"A-1","amount":90}`, MaxAgeSeconds: century, Refused: refused,
		}
		if change != nil {
			change(&one)
		}
		cases = append(cases, one)
	}
	arguments := func(text string) func(*permission) { return func(p *permission) { p.Arguments = text } }
	agent := func(name string) func(*permission) { return func(p *permission) { p.Agent = name } }
	credit := func(p *permission) { p.Tool = "credit" }

	add("an allowed call", "allowed", "", nil)
	add("another spelling of a number", "allowed", "", arguments(`{"amount":9.0e1,"order":"A-1"}`))
	add("a workstation's agent", "workstation", "", agent("mac.python"))
	add("an instance", "instance", "", func(p *permission) { p.Document, p.Agent, p.Tool = "pods", "pods", "credit" })
	add("a document from before many policies", "changed policy", "", nil)
	add("an entry with an unknown field", "new field", "", nil)
	add("an unknown value of a field that is not read", "new tier", "", nil)
	add("an opt-out", "alone", "", func(p *permission) { p.Document, p.AllowUnattested = "one", true })

	add("a single region", "alone", "nattested", func(p *permission) { p.Document = "one" })
	add("a held call", "held", "was held", arguments(`{"order":"A-1","amount":900}`))
	add("a denied call", "denied", "was denied", arguments(`{"order":"A-1","amount":9000}`))
	add("a recorded call", "recorded", "was recorded", nil)
	add("a prompt approval", "prompt", "prompt", arguments(`{"order":"A-1","amount":900}`))
	add("an unknown kind of approval", "new approval", "voice", arguments(`{"order":"A-1","amount":900}`))
	add("an unknown gap", "new gap", "did not check the arguments", nil)
	add("an unknown version", "new version", "entry", nil)
	add("a private input", "private", "did not check the arguments", credit)
	add("an unreadable input", "unreadable", "did not check the arguments", credit)
	add("an old call", "allowed", "maximum age", func(p *permission) { p.MaxAgeSeconds = 1 })
	add("another region", "allowed", "from region", func(p *permission) { p.Region = "b" })
	add("another agent", "allowed", "from agent", agent("bo"))
	add("an imitated instance", "imitation", "registered itself", agent("shop"))
	add("an imitated invitation", "self-named", "registered itself", agent("support"))
	add("an imitated agent of a workstation", "dotted", "registered itself", agent("pc.python"))
	add("an ID that ends like an instance's", "lookalike", "from agent", agent("store"))
	add("a document from before new keys", "changed keys", "--follow", nil)
	add("another tool", "allowed", "of tool", func(p *permission) { p.Tool = "Refund" })
	add("another amount", "allowed", "different arguments", arguments(`{"order":"A-1","amount":90.5}`))
	add("an amount as text", "allowed", "different arguments", arguments(`{"order":"A-1","amount":"90"}`))
	add("a missing argument", "allowed", "different arguments", arguments(`{"amount":90}`))
	add("a further argument", "allowed", "different arguments", arguments(`{"order":"A-1","amount":90,"to":"x"}`))
	add("true for 1", "large ID", "different arguments", arguments(`{"amount":true,"id":9007199254740993}`))
	add("a rounded number", "large ID", "different arguments", arguments(`{"amount":1,"id":9007199254740992}`))
	add("no key", "no key", "no idempotency key", nil)
	add("a short key", "short key", "no idempotency key", nil)
	add("a key that is not signed", "another key", "was modified", nil)
	return cases
}

func TestRequireProof(t *testing.T) {
	made := makePermissions(t)
	if *rewrite {
		text, err := json.MarshalIndent(made, "", " ")
		check.NoError(t, err)
		check.NoError(t, os.WriteFile(permissionsFile, append(text, '\n'), 0o644))
	}

	var stored permissions
	text, err := os.ReadFile(permissionsFile)
	check.NoError(t, errors.Join(err, json.Unmarshal(text, &stored)))
	if !slices.Equal(stored.Cases, made.Cases) {
		t.Errorf("%s has other cases: run this test with -rewrite", permissionsFile)
	}

	for _, all := range []permissions{made, stored} {
		for _, test := range all.Cases {
			t.Run(test.Name, func(t *testing.T) { checkPermission(t, &all, &test) })
		}
	}
}

func TestRequireProof_RejectsArgumentsThatAreNoJSON(t *testing.T) {
	all := makePermissions(t)
	for _, arguments := range []string{"", `{"order":"A-1","amount":NaN}`, `{"order":"A-1","amount":90,"amount":90}`} {
		test := all.Cases[0]
		test.Arguments, test.Refused = arguments, "cannot be compared"
		t.Run(arguments, func(t *testing.T) { checkPermission(t, &all, &test) })
	}
}

func TestRequireProof_RejectsForgedCertificate(t *testing.T) {
	all := makePermissions(t)
	allowed := all.Cases[0]
	checkPermission(t, &all, &allowed)

	bundle := check.Must(certificate.ParseBundle([]byte(all.Bundles[allowed.Bundle])))
	bundle.Certificate = fsmtest.ForgeNote(bundle.Certificate)
	all.Bundles[allowed.Bundle] = string(check.Must(bundle.Marshal()))
	allowed.Name, allowed.Refused = "a forged certificate", "invalid signature"
	checkPermission(t, &all, &allowed)
}

func checkPermission(t *testing.T, all *permissions, test *permission) {
	t.Helper()
	trust, err := verify.NewTrust([]byte(all.Documents[test.Document]), "")
	check.NoError(t, err)

	key, err := trust.RequireProof([]byte(all.Bundles[test.Bundle]), verify.Expected{
		Region:          test.Region,
		Agent:           test.Agent,
		Tool:            test.Tool,
		Arguments:       []byte(test.Arguments),
		MaxAge:          time.Duration(test.MaxAgeSeconds) * time.Second,
		AllowUnattested: test.AllowUnattested,
	})

	isRefused := errors.Is(err, verify.ErrRefused) || errors.Is(err, certificate.ErrInvalid)
	if test.Refused == "" {
		check.NoError(t, err)
		check.Equal(t, key, all.Key)
		return
	}

	check.Equal(t, key, "")
	if !isRefused {
		t.Fatalf("got %v, want a refusal", err)
	}
	if !strings.Contains(err.Error(), test.Refused) {
		t.Errorf("got %v, want a refusal with %q", err, test.Refused)
	}
}

func FuzzRequireProof(f *testing.F) {
	var all permissions
	text, err := os.ReadFile(permissionsFile)
	check.NoError(f, errors.Join(err, json.Unmarshal(text, &all)))
	trust, err := verify.NewTrust([]byte(all.Documents["four"]), "")
	check.NoError(f, err)

	for _, test := range all.Cases {
		f.Add([]byte(test.Arguments))
	}
	f.Add([]byte(`{"amount":9e-999999999,"order":"A-1"}`))

	f.Fuzz(func(t *testing.T, arguments []byte) {
		want := verify.Expected{Region: "a", Agent: "bot", Tool: "refund", Arguments: arguments, MaxAge: math.MaxInt64}
		if _, err := trust.RequireProof([]byte(all.Bundles["allowed"]), want); err != nil {
			return
		}

		var paid map[string]any
		check.NoError(t, json.Unmarshal(arguments, &paid))
		if !maps.Equal(paid, map[string]any{"amount": 90.0, "order": "A-1"}) {
			t.Errorf("the bundle of a refund of 90 permits %s", arguments)
		}
	})
}

// requireRefund checks a bundle for a call of the tool refund by the agent bot.
func (s refundRegion) requireRefund(bundle, arguments string, maxAge time.Duration) error {
	trust := check.Must(verify.NewTrust(s.Document().Canonical(), ""))
	want := verify.Expected{Region: "a", Agent: "bot", Tool: "refund", Arguments: []byte(arguments), MaxAge: maxAge}
	_, err := trust.RequireProof([]byte(bundle), want)
	return err
}

func TestRequireProof_LimitsAgeInBothDirections(t *testing.T) {
	const maxAge = time.Minute
	region := newRefundRegion(t, 4)
	bundle := region.refundBundle(region.register("bot"), signedKey, nil)
	recordedAt := time.UnixMilli(region.Now)

	for name, test := range map[string]struct {
		age  time.Duration
		want error
	}{
		"from the future":     {-maxAge - time.Millisecond, verify.ErrRefused},
		"ahead by the limit":  {-maxAge, nil},
		"just recorded":       {0, nil},
		"as old as the limit": {maxAge, nil},
		"too old":             {maxAge + time.Millisecond, verify.ErrRefused},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				<-time.After(time.Until(recordedAt.Add(test.age))) // sets the virtual clock
				check.ErrorIs(t, region.requireRefund(bundle, `{"order":"A-1","amount":90}`, maxAge), test.want)
			})
		})
	}
}

func TestRequireProof_SaysWhetherCallIsOldOrFromFuture(t *testing.T) {
	region := newRefundRegion(t, 4)
	bundle := region.refundBundle(region.register("bot"), signedKey, nil)

	for want, age := range map[string]time.Duration{
		"is 1m0s old":                 time.Minute,
		"is dated 1m0s in the future": -time.Minute,
	} {
		synctest.Test(t, func(t *testing.T) {
			<-time.After(time.Until(time.UnixMilli(region.Now).Add(age))) // sets the virtual clock
			err := region.requireRefund(bundle, `{"order":"A-1","amount":90}`, time.Second)
			if !strings.Contains(fmt.Sprint(err), want) {
				t.Errorf("got %v, want a refusal with %q", err, want)
			}
		})
	}
}

func TestRequireProof_ComparesArgumentsDeeply(t *testing.T) {
	region := newRefundRegion(t, 4)
	input := map[string]any{"amount": 90, "orders": []any{"A-1"}, "tags": []any{}}
	bundle := region.refundBundle(region.register("bot"), signedKey, map[string]any{"input": input})
	check.NoError(t, region.requireRefund(bundle, `{"amount":90,"orders":["A-1"],"tags":[]}`, math.MaxInt64))

	for name, arguments := range map[string]string{
		"another type":      `{"amount":90,"orders":["A-1"],"tags":"all"}`,
		"another name":      `{"amount":90,"others":["A-1"],"tags":[]}`,
		"another string":    `{"amount":90,"orders":["A-2"],"tags":[]}`,
		"a further element": `{"amount":90,"orders":["A-1","A-2"],"tags":[]}`,
	} {
		t.Run(name, func(t *testing.T) {
			check.ErrorIs(t, region.requireRefund(bundle, arguments, math.MaxInt64), verify.ErrRefused)
		})
	}
}

func TestRequireProof_RejectsEntryThatIsNoCall(t *testing.T) {
	region := newRefundRegion(t, 4)
	_, step := region.Session("bot", "s")
	bundle := check.Must(region.Bundle(region.Seal(), step.Index-1, "").Marshal())

	err := region.requireRefund(string(bundle), "{}", math.MaxInt64)
	check.ErrorIs(t, err, verify.ErrRefused)
	if !strings.Contains(err.Error(), "not a tool call") {
		t.Errorf("got %v, want a refusal because the entry only opens a session", err)
	}
}

func TestRequireProof_RequiresArgumentsInBundle(t *testing.T) {
	const arguments = `{"amount":90}`
	region := newRefundRegion(t, 4)
	input, key := attachment.Attachment{Text: arguments}, attachment.Attachment{Text: signedKey}
	bot := region.register("bot")
	proof := bot.Sign(action.SessionTransition, map[string]any{
		"region": "a", "session": "s", "tool": "refund", "input": check.Must(input.Digest()).Fields(),
		"meta": map[string]any{"key": check.Must(key.Digest()).Fields()},
	}, bot.Document)
	analysis := leaderanalysis.New(region.Machine.Policy()).Analyze(proof.Payload.Data, []attachment.Attachment{input}, 0)
	receipt := region.Apply(fsm.EncodeProofs(region.Now, [][]byte{proof.Canonical()}, analysis)).Receipts[0]
	bundle := region.Bundle(region.Seal(), receipt.Index, "")

	bundle.Attachments = []attachment.Attachment{input, key}
	check.NoError(t, region.requireRefund(string(check.Must(bundle.Marshal())), arguments, math.MaxInt64))

	bundle.Attachments = []attachment.Attachment{key}
	err := region.requireRefund(string(check.Must(bundle.Marshal())), arguments, math.MaxInt64)
	check.ErrorIs(t, err, verify.ErrRefused)
	if !strings.Contains(err.Error(), "does not include the arguments") {
		t.Errorf("got %v, want a refusal because the arguments are missing", err)
	}
}
