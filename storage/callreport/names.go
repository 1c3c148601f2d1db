package callreport

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/governance/fate"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/calls"
	"github.com/bizra/bizra/sdk/wire"
)

// UnknownNameError is a filter for a name that is in neither the ledger nor its constitutions. An empty list would
// certify the result of a misspelled query.
type UnknownNameError struct {
	Filter  string // the field of the query, in lowercase
	Kind    string // what the filter selects, such as "approver"
	Name    string
	Similar string // a name that exists, or ""
	First   int64  // the first entry that was searched

	WorkstationAgent string // set if Name is a workstation: the ID of one of its agents
}

func (e *UnknownNameError) Error() string {
	if e.WorkstationAgent != "" {
		return fmt.Sprintf("%q is a workstation: specify one of its agents, such as %q, or filter by its person",
			e.Name, e.WorkstationAgent)
	}

	searched := "the ledger"
	if e.First > 0 {
		searched = fmt.Sprintf("the ledger from entry %d onward", e.First)
	}

	text := fmt.Sprintf("no %s named %q occurs in %s or in its constitutions", e.Kind, e.Name, searched)
	if e.Similar != "" {
		return fmt.Sprintf("%s: did you mean %q?", text, e.Similar)
	}
	if e.Filter == "effect" {
		return text + ": use a label, or a word such as money, secret, delete or remote"
	}
	return text + ": check the spelling"
}

// wantedName is the value of one filter.
type wantedName struct {
	UnknownNameError
	matches func(wanted, name string) bool
	exists  bool
}

// add notes names that exist.
func (w *wantedName) add(names ...string) {
	if w.exists {
		return
	}

	for _, name := range names {
		w.exists = w.exists || w.matches(w.Name, name)

		isSimilar := format.IsTypo(w.Name, name) || strings.HasSuffix(name, "/"+w.Name)
		if isSimilar && name != "" {
			w.Similar = cmp.Or(w.Similar, name)
		}
	}
}

// nameChecker looks for the names in a query.
type nameChecker struct {
	tool, agent, rule, person, approver, session *wantedName
	effects                                      []*wantedName // one for each word
	all                                          []*wantedName

	prefixedAgent string // an agent_id that starts with the agent filter and a dot, or ""
}

func newNameChecker(query *wire.CallQuery) *nameChecker {
	n := &nameChecker{}
	n.tool = n.want("tool", "tool", query.Tool)
	n.tool.matches = effect.ToolMatches
	n.agent = n.want("agent", "agent", query.Agent)
	n.rule = n.want("rule", "rule", query.Rule)
	n.person = n.want("person", "person", query.Person)
	n.approver = n.want("by", "approver", query.By)
	n.session = n.want("session", "session or conversation", query.Session)
	for word := range strings.FieldsSeq(strings.ToLower(query.Effect)) {
		n.effects = append(n.effects, n.want("effect", "effect", word))
	}
	return n
}

// want adds a name that must exist, unless it is "".
func (n *nameChecker) want(filter, kind, name string) *wantedName {
	wanted := &wantedName{
		UnknownNameError: UnknownNameError{Filter: filter, Kind: kind, Name: name},
		matches:          func(wanted, name string) bool { return wanted == name },
		exists:           name == "",
	}
	n.all = append(n.all, wanted)
	return wanted
}

// addEntry notes the names in an entry. row is nil if that is not a call.
func (n *nameChecker) addEntry(recorded *entry.Entry, row *calls.Row) {
	n.session.add(recorded.Outcome.Session)

	// Any signer may be an approver who has decided nothing yet.
	if recorded.Envelope != nil {
		n.approver.add(recorded.Envelope.Sender.AgentID, recorded.DecidedBy())
	}
	if signer := recorded.Outcome.Agent; signer != nil {
		n.addOwner(signer.Owner)
	}

	if row != nil {
		n.tool.add(row.Tool)
		n.agent.add(calls.AgentNames(row.AgentID, row.Agent)...)
		n.rule.add(calls.RuleNames(&row.Call)...)
		n.approver.add(row.Approvers()...)
		n.addEffectWords(calls.EffectWords(row.Effects)...)
		if strings.HasPrefix(row.AgentID, n.agent.Name+".") {
			n.prefixedAgent = row.AgentID
		}
	}

	if recorded.Accepted(action.RegionRules) {
		n.addRules(entry.ReadRegionRules(pci.ReadObject(recorded.Envelope.Payload.Data)).Rules)
	}
}

func (n *nameChecker) addOwner(owner string) {
	n.person.add(owner)
	n.approver.add(owner)
}

func (n *nameChecker) addEffectWords(words ...string) {
	for _, wanted := range n.effects {
		wanted.add(words...)
	}
}

func (n *nameChecker) addRules(rules []effect.Rule) {
	for i := range rules {
		n.rule.add(rules[i].Name)
		n.tool.add(slices.Concat(rules[i].Match.Tool, rules[i].Match.UnlessTool)...)
		n.addEffectWords(rules[i].Match.Label...)
	}
}

// check adds the names in the state, and returns an [*UnknownNameError] for the first filter that matches none.
func (n *nameChecker) check(view *fsm.View, coverage *Coverage) error {
	// A workstation is in the registry, but only its agents make calls.
	if !n.agent.exists && n.prefixedAgent != "" {
		named, err := view.Registry().Grant(n.agent.Name) // addRegistry returns any error of this lookup
		if err == nil && named.Role == grant.Workstation {
			n.agent.WorkstationAgent = n.prefixedAgent
			return &n.agent.UnknownNameError
		}
	}

	n.rule.add(fate.BreakerRuleName, fate.SNRRuleName, fate.RepeatRuleName)
	n.approver.add(outcome.ApprovalPrompt)
	n.addEffectWords(calls.EffectVocabulary()...)
	n.addRules(view.Policy().Rules)
	if err := n.addConstitutions(view); err != nil {
		return err
	}
	if err := n.addRegistry(view); err != nil {
		return err
	}

	for _, wanted := range n.all {
		if !wanted.exists {
			wanted.First = coverage.FirstEntry
			return &wanted.UnknownNameError
		}
	}
	return nil
}

// addConstitutions notes the tools, rules and labels of every federation document that has been active.
func (n *nameChecker) addConstitutions(view *fsm.View) error {
	for from := int64(0); ; {
		index, _, found, err := view.Documents().NextReference(from)
		if err != nil || !found {
			return err
		}
		document, err := view.DocumentAt(index + 1)
		if err != nil {
			return err
		}

		policy := document.Constitution.Policy(nil)
		n.addRules(policy.Rules)
		n.tool.add(slices.Sorted(maps.Keys(policy.Tools))...)
		n.addEffectWords(slices.Sorted(maps.Keys(document.Constitution.Labels))...)
		from = index + 1
	}
}

// addRegistry notes the agents, owners and grants that are in no call.
func (n *nameChecker) addRegistry(view *fsm.View) error {
	const pageSize = 1000

	for _, wanted := range []*wantedName{n.agent, n.approver} {
		if _, err := view.Registry().Grant(wanted.Name); err == nil {
			wanted.exists = true
		} else if !errors.Is(err, fsm.ErrNotFound) {
			return err
		}
	}

	for after := ""; !n.agent.exists || !n.person.exists || !n.approver.exists; {
		agents, err := view.Registry().Agents(after, pageSize)
		if err != nil || len(agents) == 0 {
			return err
		}

		for i := range agents {
			n.agent.add(calls.AgentNames(agents[i].ID, agents[i].Name)...)
			n.approver.add(agents[i].ID)
			n.addOwner(agents[i].Owner)
		}
		after = agents[len(agents)-1].ID
	}
	return nil
}
