package callreport

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/governance/fate"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/sdk/go/calls"
	"github.com/bizra/bizra/sdk/wire"
)

// UnknownNameError is a filter for a name that is in neither the ledger nor its constitutions. An empty list would
// certify the result of a misspelled query.
type UnknownNameError struct {
	Filter  string // tool, agent or rule
	Name    string
	Similar string // a name that exists, or ""
	First   int64  // the first entry that was searched
}

func (e *UnknownNameError) Error() string {
	searched := "the ledger"
	if e.First > 0 {
		searched = fmt.Sprintf("the ledger from entry %d onward", e.First)
	}

	text := fmt.Sprintf("no %s named %q occurs in %s or in its constitutions", e.Filter, e.Name, searched)
	if e.Similar != "" {
		return fmt.Sprintf("%s: did you mean %q?", text, e.Similar)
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
	if w.exists || w.Name == "" {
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

// nameChecker looks for the tool, the agent and the rule of a query.
type nameChecker struct{ tool, agent, rule wantedName }

func newNameChecker(query *wire.CallQuery) *nameChecker {
	isEqual := func(wanted, name string) bool { return wanted == name }
	wanted := func(filter, name string, matches func(wanted, name string) bool) wantedName {
		return wantedName{UnknownNameError: UnknownNameError{Filter: filter, Name: name}, matches: matches}
	}
	return &nameChecker{
		tool:  wanted("tool", query.Tool, effect.ToolMatches),
		agent: wanted("agent", query.Agent, isEqual),
		rule:  wanted("rule", query.Rule, isEqual),
	}
}

// addEntry notes the names in an entry. row is nil if that is not a call.
func (n *nameChecker) addEntry(recorded *entry.Entry, row *calls.Row) {
	if row != nil {
		n.tool.add(row.Tool)
		n.agent.add(calls.AgentNames(row.AgentID, row.Agent)...)
		n.rule.add(calls.RuleNames(&row.Call)...)
	}

	if recorded.Accepted(action.RegionRules) {
		n.addRules(entry.ReadRegionRules(pci.ReadObject(recorded.Envelope.Payload.Data)).Rules)
	}
}

func (n *nameChecker) addRules(rules []effect.Rule) {
	for i := range rules {
		n.rule.add(rules[i].Name)
		n.tool.add(slices.Concat(rules[i].Match.Tool, rules[i].Match.UnlessTool)...)
	}
}

// check adds the names in the state, and returns an [*UnknownNameError] for the first filter that matches none.
func (n *nameChecker) check(view *fsm.View, coverage *Coverage) error {
	n.rule.add(fate.BreakerRuleName, fate.SNRRuleName, fate.RepeatRuleName)
	n.addRules(view.Policy().Rules)
	if err := n.addConstitutions(view); err != nil {
		return err
	}
	if err := n.addRegistry(view); err != nil {
		return err
	}

	for _, wanted := range []*wantedName{&n.tool, &n.agent, &n.rule} {
		if wanted.Name != "" && !wanted.exists {
			wanted.First = coverage.FirstEntry
			return &wanted.UnknownNameError
		}
	}
	return nil
}

// addConstitutions notes the tools and rules of every federation document that has been active.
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
		for tool := range policy.Tools {
			n.tool.add(tool)
		}
		from = index + 1
	}
}

// addRegistry notes the agents and invitations that have made no call.
func (n *nameChecker) addRegistry(view *fsm.View) error {
	const pageSize = 1000

	if _, err := view.Registry().Grant(n.agent.Name); err == nil {
		n.agent.exists = true
	} else if !errors.Is(err, fsm.ErrNotFound) {
		return err
	}

	for after := ""; n.agent.Name != "" && !n.agent.exists; {
		agents, err := view.Registry().Agents(after, pageSize)
		if err != nil || len(agents) == 0 {
			return err
		}

		for i := range agents {
			n.agent.add(calls.AgentNames(agents[i].ID, agents[i].Name)...)
		}
		after = agents[len(agents)-1].ID
	}
	return nil
}
