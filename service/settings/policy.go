package settings

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/bizra/bizra/fsm/budget"
	"github.com/bizra/bizra/fsm/constitution"
	"github.com/bizra/bizra/fsm/effect"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/service/homefile"
)

// Policy is the part of a constitution that decides about calls of tools and models.
type Policy struct {
	Region   string              `json:"region,omitempty"` // region of the constitution; "" for the built-in one
	Hash     string              `json:"policy_hash"`
	Document string              `json:"document_digest,omitempty"` // of the federation document
	Closed   bool                `json:"closed,omitempty"`          // agents cannot register themselves in the region
	Rules    []effect.Rule       `json:"rules"`
	Labels   map[string][]string `json:"labels,omitempty"`
	Spending budget.Limits       `json:"spending,omitzero"`
	Source   string              `json:"source,omitempty"` // digest of the built-in constitution's text
	Pinned   *Policy             `json:"pinned,omitempty"` // rules of the document that [Config.Pin] names

	// Floor has the rules that the approver signed, or the pinned ones, if they differ. The stricter decision counts.
	Floor *Policy      `json:"-"`
	Tools Declarations `json:"-"` // of the home
}

// PolicyOf returns the policy of a constitution.
func PolicyOf(c *constitution.Constitution) *Policy {
	return &Policy{Hash: c.PolicyHash(), Rules: c.Rules, Labels: c.Labels, Spending: c.Spending}
}

// DefaultPolicy returns the policy of the built-in constitution.
func DefaultPolicy() *Policy {
	c, err := constitution.Default()
	if err != nil {
		panic(fmt.Sprintf("the built-in constitution: %v", err)) // it is part of the program
	}
	return PolicyOf(c)
}

// Policy returns the home's copy of the region's constitution. Before the first contact with a region, it returns the
// built-in constitution. Reading a copy is much faster than parsing a constitution.
//
// The two copies have separate files, so that a hook without the region's copy cannot overwrite one that arrives at the
// same time.
//
// Any program of the user can write the copies. So a judge also applies the rules that the approver signed last.
func (s *Settings) Policy() (*Policy, error) {
	p, err := s.storedPolicy()
	if p != nil {
		p = s.withSignedRules(p)
	}
	return p, err
}

func (s *Settings) withSignedRules(p *Policy) *Policy {
	both := *p
	both.Tools = s.tools
	if s.signed != nil && len(p.lacks(s.signed.Rules)) > 0 {
		both.Floor = s.signed.Rules
	}
	return &both
}

// lacks returns the names of the rules of another policy that p does not have in the same form, "labels" if those
// differ, and the limits on spending that p lifts. If there are none, p is at least as strict.
func (p *Policy) lacks(other *Policy) (names []string) {
	for _, r := range other.Rules {
		if !slices.ContainsFunc(p.Rules, func(own effect.Rule) bool {
			return own.Name == r.Name && own.Decision == r.Decision && SameMatch(own.Match, r.Match)
		}) {
			names = append(names, r.Name)
		}
	}

	if !maps.EqualFunc(p.Labels, other.Labels, sameSet) {
		names = append(names, "labels")
	}
	return append(names, LiftedLimits(other.Spending, p.Spending)...)
}

// SameMatch reports whether two matches name the same effects, in any order.
func SameMatch(a, b effect.Match) bool {
	sameFlags := a.Whole == b.Whole && a.Lost == b.Lost
	sameEffect := sameSet(a.Does, b.Does) && sameSet(a.What, b.What) && sameSet(a.Where, b.Where)
	sameAgents := sameSet(a.Who, b.Who) && sameSet(a.UnlessWho, b.UnlessWho)
	sameTools := sameSet(a.Tool, b.Tool) && sameSet(a.UnlessTool, b.UnlessTool)
	return sameFlags && sameEffect && sameAgents && sameTools && sameSet(a.Label, b.Label)
}

func sameSet[T ~string](a, b []T) bool {
	return slices.Equal(a, b) || slices.Equal(slices.Sorted(slices.Values(a)), slices.Sorted(slices.Values(b)))
}

func (s *Settings) storedPolicy() (*Policy, error) {
	for _, file := range []string{FilePolicy, FileBuiltIn} {
		text, err := homefile.ReadBounded(s.Path(file))
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, fmt.Errorf("read the policy: %w", err)
		}
		if p := s.shared.policies.decode(text); p != nil {
			return p, nil
		}
	}

	builtIn := DefaultPolicy()
	builtIn.Source = sourceOfDefault()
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
	if isBuiltIn := policy.Region == ""; isBuiltIn && policy.Source != sourceOfDefault() {
		return nil
	}

	hasPinnedRules := policy.Pinned != nil && len(policy.Pinned.Rules) > 0
	if len(policy.Rules) == 0 && !hasPinnedRules {
		return nil // without rules, every call would run
	}
	if policy.Pinned != nil && len(policy.lacks(policy.Pinned)) > 0 {
		policy.Floor = policy.Pinned
	}

	c.text = data
	c.policy = &policy
	return &policy
}

// PolicyOrDefault is like [Settings.Policy], but with an error it returns the built-in policy.
func (s *Settings) PolicyOrDefault() (*Policy, error) {
	p, err := s.Policy()
	if err != nil {
		return s.withSignedRules(DefaultPolicy()), err
	}
	return p, nil
}

// sourceOfDefault returns a digest of the built-in constitution. It changes if another version of the program has
// another one.
func sourceOfDefault() string {
	sum := sha256.Sum256(constitution.DefaultText())
	return hex.EncodeToString(sum[:8])
}

// Refresh reads the constitution in force from the region and saves a copy for the hooks.
func (s *Settings) Refresh(ctx context.Context) (*Policy, error) {
	region := s.Connect(RefreshConfig())
	defer region.Close()

	got, err := region.Policy(ctx)
	if err != nil {
		return nil, err
	}

	parsed, err := constitution.ParseCanonical(got.Constitution)
	if err == nil && parsed.PolicyHash() != got.PolicyHash {
		err = errors.New("its hash is not the one that the node reported")
	}
	if err != nil {
		return nil, fmt.Errorf("read the region's constitution: %w", err)
	}

	policy := PolicyOf(parsed)
	policy.Region = got.Region
	policy.Document = got.DocumentDigest
	policy.Closed = !parsed.Limits.OpenRegistration
	if policy.Pinned, err = s.pinned(ctx, region); err != nil {
		return nil, err
	}
	return policy, homefile.WriteJSON(s.Path(FilePolicy), policy, false)
}

// RefreshConfig returns the settings of the client that reads the constitution.
func RefreshConfig() client.Config {
	return client.Config{RetriesMax: -1, AttemptTimeout: 10 * time.Second, Stale: true}
}
