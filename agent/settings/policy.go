package settings

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/governance/reputation"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/operate"
)

// Policy holds everything that decides tool calls and model calls. It must not be changed.
type Policy struct {
	Region   string `json:"region,omitempty"` // region of the constitution; "" for the built-in one
	Hash     string `json:"policy_hash"`
	Document string `json:"document_digest,omitempty"` // of the federation document
	Closed   bool   `json:"closed,omitempty"`          // agents cannot register themselves in the region
	Source   string `json:"source,omitempty"`          // digest of the built-in constitution's text
	Unproven string `json:"unproven,omitempty"`        // why the rules that the region reports are not active

	// Rules and Labels are those of the federation and the region, which the region applies too.
	Rules  []effect.Rule       `json:"rules"`
	Labels map[string][]string `json:"labels,omitempty"`
	Tools  effect.Declarations `json:"tools,omitempty"`

	Disclose []effect.Match      `json:"disclose,omitempty"`
	FateMin  float64             `json:"fate_min"`
	Budget   constitution.Budget `json:"budget"`
	Breaker  reputation.Breaker  `json:"breaker"`

	// SendsInput is set with [RecordFull]. The leader then analyzes every call, which can make a decision stricter.
	SendsInput bool `json:"-"`
	// Standalone is [Settings.IsStandalone]. The machine's agent is then unattended.
	Standalone bool `json:"-"`

	// Person has the rules of [FileRules], or is nil. See also [Policy.ProjectLayer].
	Person *constitution.Layer `json:"-"`
	// Floor has the rules that the approver signed, if Rules may be weaker. The stricter decision counts. A machine
	// that has joined a team needs none, because it verifies its operators' signatures. See also [undeclaredFloor].
	Floor *Policy `json:"-"`

	missingRules, missingOwnRules []string // signed rules that the files have removed or changed
	reported                      *Policy  // with a Floor: the region's own, which the approver may sign
	parsed                        *layerCache
}

// PolicyOf returns the policy of a constitution, with the layer of a region if one is given.
func PolicyOf(c *constitution.Constitution, region ...*constitution.Layer) *Policy {
	all := constitution.Stack(c.Layer(), constitution.Stack(region...))
	return &Policy{
		Hash:     c.PolicyHash(),
		Rules:    all.Rules,
		Labels:   all.Labels,
		Tools:    c.Tools,
		Disclose: c.Disclose,
		FateMin:  c.Thresholds.FateMin,
		Budget:   c.Budget,
		Breaker:  c.Breaker,
		parsed:   &layerCache{},
	}
}

// InRegion returns what the region applies to a call, without the layers and the floor of this machine.
func (p *Policy) InRegion() *constitution.Policy {
	reported := cmp.Or(p.reported, p)
	return &constitution.Policy{
		Rules:    reported.Rules,
		Labels:   reported.Labels,
		Tools:    reported.Tools,
		Disclose: reported.Disclose,
		FateMin:  reported.FateMin,
	}
}

// regionPolicy is [PolicyOf] for a region, under the federation document with a digest.
func regionPolicy(region, document string, shared *constitution.Constitution, own *constitution.Layer) *Policy {
	policy := PolicyOf(shared, own)
	policy.Region = region
	policy.Document = document
	policy.Closed = !shared.Limits.OpenRegistration
	return policy
}

// WebForms selects the team that the default rules exempt from approvals for outside targets.
const WebForms = effect.TeamPrefix + "web-forms"

// DependsOnAgent reports whether a rule depends on who makes a call, other than by exempting [WebForms] from a rule
// about outside targets. Every machine has that exemption and few use it, so only its members pay for checking it.
func DependsOnAgent(rule *effect.Rule) bool {
	match := &rule.Match
	onlyWebForms := match.TargetOrigin != "" && slices.Equal(match.UnlessWho, []string{WebForms})
	return len(match.Who) > 0 || (len(match.UnlessWho) > 0 && !onlyWebForms)
}

// SelectsAgents reports whether [DependsOnAgent] holds for one of the rules.
func (p *Policy) SelectsAgents() bool {
	selects := func(rule effect.Rule) bool { return DependsOnAgent(&rule) }
	if p.Person != nil && slices.ContainsFunc(p.Person.Rules, selects) {
		return true
	}
	return slices.ContainsFunc(p.Rules, selects) || (p.Floor != nil && p.Floor.SelectsAgents())
}

// DefaultPolicy returns the policy of the built-in constitution.
func DefaultPolicy() *Policy {
	c, err := constitution.Default()
	if err != nil {
		panic(fmt.Sprintf("the built-in constitution: %v", err)) // it is part of the program
	}
	return PolicyOf(c)
}

// Policy returns the active rules. It does not ask the region.
//
// Any program of the user can write the home's copy of the region's rules. So a machine that has joined a team uses
// those that it has verified. Any other also applies those that its approver signed last.
func (s *Settings) Policy() (*Policy, error) {
	policy, err := s.PolicyOrDefault()
	if err != nil {
		return nil, err
	}
	return policy, nil
}

// verifiedPolicy returns the policy of a machine that has joined a team. If the chain cannot be loaded, it returns the
// error together with the reported policy and its floor.
func (s *Settings) verifiedPolicy(reported *Policy) (*Policy, error) {
	verified, err := s.verifiedChain()
	if err != nil {
		return s.withFloor(reported), err
	}

	// The region takes only proofs that name its own document, whichever rules decide here.
	policy := *verified.policy
	if reported.Region == policy.Region {
		policy.Hash = reported.Hash
		policy.Document = reported.Document
		policy.Unproven = reported.Unproven
	}
	return &policy, nil
}

// withFloor returns a copy of the reported policy. If that may be weaker than the signed policy, the copy has the
// signed one as its Floor, and the stricter of their thresholds.
func (s *Settings) withFloor(reported *Policy) *Policy {
	policy := *reported
	if s.signed == nil {
		return &policy
	}

	policy.missingRules = reported.missingFrom(s.signed.Rules)
	if len(policy.missingRules) > 0 {
		policy.Floor = s.signed.Rules
		policy.reported = reported

		// Even a new declaration can weaken a rule: it may say that a payment only reads.
		policy.Tools = s.signed.Rules.Tools

		policy.Disclose = slices.Concat(reported.Disclose, policy.Floor.Disclose)
		policy.FateMin = max(reported.FateMin, policy.Floor.FateMin)
		policy.Budget.TierMax = min(reported.Budget.TierMax, policy.Floor.Budget.TierMax)
	}
	return &policy
}

// missingFrom names the parts of other that p lacks or has in a different or weaker form. If there are none, p is at
// least as strict as other.
func (p *Policy) missingFrom(other *Policy) []string {
	names := removedOrChanged(
		&constitution.Layer{Labels: other.Labels, Rules: other.Rules},
		&constitution.Layer{Labels: p.Labels, Rules: p.Rules},
	)
	if !maps.EqualFunc(p.Tools, other.Tools, sameDeclaration) {
		names = append(names, "tools")
	}
	return append(names, LoosenedSettings(other, p)...)
}

// removedOrChanged returns the names of the rules of was that next removes or changes, and "labels" if it removes a
// pattern.
func removedOrChanged(was, next *constitution.Layer) (names []string) {
	byName := make(map[string]*effect.Rule, len(next.Rules))
	for i := range next.Rules {
		byName[next.Rules[i].Name] = &next.Rules[i]
	}
	for _, rule := range was.Rules {
		if kept, found := byName[rule.Name]; !found || !SameRule(kept, &rule) || returnsToVersion1(&rule, kept) {
			names = append(names, rule.Name)
		}
	}

	for label, patterns := range was.Labels {
		isRemoved := func(pattern string) bool { return !slices.Contains(next.Labels[label], pattern) }
		if slices.ContainsFunc(patterns, isRemoved) {
			return append(names, "labels")
		}
	}
	return names
}

// returnsToVersion1 reports whether a limit or a team applies to less than before, although its text is the same.
func returnsToVersion1(was, next *effect.Rule) bool {
	return was.Version2 && !next.Version2 && (was.Above.IsSet() || was.By != "")
}

func sameDeclaration(a, b effect.Declaration) bool {
	sameEffects := a.Does == b.Does && a.Repeatable == b.Repeatable && maps.Equal(a.Arguments, b.Arguments)
	return sameEffects && sameSet(a.Keep, b.Keep) && a.Resource == b.Resource
}

// SameRule reports whether two rules differ at most in their messages.
func SameRule(a, b *effect.Rule) bool {
	sameCalls := SameMatch(a.Match, b.Match) && a.When == b.When && a.Above == b.Above
	sameDecision := a.Decision == b.Decision && a.Audit == b.Audit
	sameApproval := a.By == b.By && a.Approvers == b.Approvers && a.WithinMillis == b.WithinMillis
	return a.Name == b.Name && sameCalls && sameDecision && sameApproval
}

// SameMatch reports whether two matches select the same calls, in any order.
func SameMatch(a, b effect.Match) bool {
	sameDetails := a.Whole == b.Whole && a.Lost == b.Lost && a.TargetOrigin == b.TargetOrigin &&
		sameSet(a.Label, b.Label)
	sameEffect := sameSet(a.Does, b.Does) && sameSet(a.What, b.What) && sameSet(a.Where, b.Where)
	sameAgents := sameSet(a.Who, b.Who) && sameSet(a.UnlessWho, b.UnlessWho)
	sameTools := sameSet(a.Tool, b.Tool) && sameSet(a.UnlessTool, b.UnlessTool)
	return sameDetails && sameEffect && sameAgents && sameTools
}

func sameSet[T ~string](a, b []T) bool {
	return slices.Equal(a, b) || slices.Equal(slices.Sorted(slices.Values(a)), slices.Sorted(slices.Values(b)))
}

// storedPolicy returns the home's copy of what the region reported. Before the first contact, it returns the built-in
// constitution. Reading a copy is much faster than parsing a constitution.
//
// The two copies have separate files, so that a hook without the region's copy cannot overwrite one that arrives at the
// same time.
func (s *Settings) storedPolicy() (*Policy, error) {
	for _, file := range []string{FilePolicy, FileBuiltIn} {
		text, err := homefile.ReadBounded(s.Path(file))
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, fmt.Errorf("failed to read the policy: %w", err)
		}
		if p := s.shared.policies.decode(text); p != nil {
			return p, nil
		}
	}

	builtIn := DefaultPolicy()
	builtIn.Source = defaultConstitutionDigest()
	_ = homefile.WriteJSON(s.Path(FileBuiltIn), builtIn, false) // the copy only saves time
	return builtIn, nil
}

// policyCache has the last decoded policy. Decoding takes a third of the time of a decision. Policies must not be
// changed.
type policyCache struct {
	mu     sync.Mutex
	text   []byte
	policy *Policy
}

// decode returns the policy in a text. It returns nil if a crash damaged the text, or if the text is the built-in
// constitution of another version.
func (c *policyCache) decode(data []byte) *Policy {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.policy != nil && bytes.Equal(data, c.text) {
		return c.policy
	}

	var policy Policy
	if json.Unmarshal(data, &policy) != nil {
		return nil
	}
	if isBuiltIn := policy.Region == ""; isBuiltIn && policy.Source != defaultConstitutionDigest() {
		return nil
	}

	if len(policy.Rules) == 0 {
		return nil // without rules, every call would run
	}

	c.text = data
	c.policy = &policy
	return &policy
}

// PolicyOrDefault is like [Settings.Policy], but also returns a policy with an error. The built-in rules then take the
// place of a copy that cannot be read.
func (s *Settings) PolicyOrDefault() (policy *Policy, err error) {
	reported, readErr := s.storedPolicy()
	if readErr != nil {
		reported = DefaultPolicy()
	}

	if s.trustRoot() == nil {
		policy = s.withFloor(reported)
	} else {
		policy, err = s.verifiedPolicy(reported)
	}

	if policy.Floor == nil && constitution.IsFirstDefault(policy.Hash) {
		policy.Floor = undeclaredFloor()
	}

	policy.SendsInput = s.Config.Record == RecordFull
	policy.Standalone = s.IsStandalone()
	policy.parsed = &s.shared.layers
	s.addPersonLayer(policy)
	return policy, errors.Join(readErr, err)
}

// undeclaredFloor has the rule that the default constitution has gained since 0.1.0. Whoever never applied a policy
// follows the default, but their region changes only with an operator's key, which a workstation may not even have.
//
//nolint:gochecknoglobals // computed once, and never changed
var undeclaredFloor = sync.OnceValue(func() *Policy {
	floor := DefaultPolicy()
	isOlder := func(rule effect.Rule) bool { return rule.Name != constitution.UndeclaredRule }
	floor.Rules = slices.DeleteFunc(floor.Rules, isOlder)
	return floor
})

// defaultConstitutionDigest returns a digest of the built-in constitution, which detects a copy that another version of
// the program has cached.
func defaultConstitutionDigest() string {
	sum := sha256.Sum256(constitution.DefaultText())
	return hex.EncodeToString(sum[:8])
}

// Refresh fetches the rules from the region, saves them for other processes, and returns them as the region reported
// them. In a team, rules that lack their operators' signatures are not an error, but do not become active; see
// [Policy.Unproven]. It also updates [FilePassages].
func (s *Settings) Refresh(ctx context.Context) (*Policy, error) {
	region := s.Connect(RefreshConfig())
	defer region.Close()

	got, err := region.Policy(ctx)
	if err != nil {
		return nil, err
	}

	shared, own, err := operate.ParseLayers(got)
	if err == nil && shared.PolicyHash() != got.PolicyHash {
		err = errors.New("the hash does not match the hash that the node reported")
	}
	if err != nil {
		return nil, fmt.Errorf("failed to read the region's constitution: %w", err)
	}

	policy := regionPolicy(got.Region, got.DocumentDigest, shared, own)
	if s.trustRoot() != nil {
		if err := s.followRegion(ctx, got, region); errors.Is(err, errUnproven) {
			policy.Unproven = err.Error()
		} else if err != nil {
			return nil, fmt.Errorf("failed to verify the region's rules: %w", err)
		}
	}
	if err := homefile.WriteJSON(s.Path(FilePolicy), policy, false); err != nil {
		return policy, err
	}

	_ = s.refreshPassages(ctx, region, shared.Finders) // the stored ones stay active until they expire
	return policy, nil
}

// LastRefresh returns when a process last read the rules from the region, or the zero time.
func (s *Settings) LastRefresh() time.Time {
	info, err := os.Stat(s.Path(FilePolicy))
	if err != nil {
		return time.Time{}
	}
	return info.ModTime()
}

// RefreshConfig returns the settings of the client that reads the constitution.
func RefreshConfig() client.Config {
	return client.Config{RetriesMax: -1, AttemptTimeout: 10 * time.Second, Stale: true}
}

// LacksSignedRules reports whether the region's rules, as last fetched, are weaker than those that the approver has
// signed.
func (s *Settings) LacksSignedRules() bool {
	policy, _ := s.PolicyOrDefault() // the default is compared too
	return len(policy.missingRules) > 0
}
