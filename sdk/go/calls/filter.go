package calls

import (
	"slices"
	"strings"
	"time"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard/agents"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
)

// Matches reports whether a call passes all filters of a query that need no attachments. With [HasTerms] and
// [Row.MatchesSession], it is the definition of the filters. An index may narrow its search in any way, but must decide
// with these functions.
func Matches(query *wire.CallQuery, call *wire.Call) bool {
	for _, filter := range []struct {
		wanted string
		values []string
	}{
		{query.Agent, AgentNames(call.AgentID, call.Agent)},
		{query.Person, []string{call.Person}},
		{query.Result, []string{call.Result}},
		{query.LedgerSession, []string{call.Session}},
		{query.By, call.Approvers()},
	} {
		if filter.wanted != "" && !slices.Contains(filter.values, filter.wanted) {
			return false
		}
	}

	if query.Verdict != "" && !slices.Contains(Verdicts(query), call.Verdict) {
		return false
	}

	rules := RuleNames(call)
	if query.Rule != "" && !slices.Contains(rules, query.Rule) && !slices.Contains(call.OtherRules, outcome.AnyRule) {
		return false
	}
	if query.Tool != "" && !effect.ToolMatches(query.Tool, call.Tool) {
		return false
	}
	return HasEffects(call, query.Effect) && isInPeriod(query, call) && IsInDir(call, query.Dir)
}

// IsInDir reports whether a call passes [wire.CallQuery.Dir].
func IsInDir(call *wire.Call, dir string) bool {
	return dir == "" || (call.Dir != "" && strings.HasPrefix(call.Dir+"/", strings.TrimSuffix(dir, "/")+"/"))
}

// Verdicts returns the distinct values in [wire.CallQuery.Verdict].
func Verdicts(query *wire.CallQuery) (verdicts []outcome.Verdict) {
	for name := range strings.SplitSeq(query.Verdict, ",") {
		if verdict := outcome.Verdict(name); verdict != "" && !slices.Contains(verdicts, verdict) {
			verdicts = append(verdicts, verdict)
		}
	}
	return verdicts
}

// SessionKey truncates a value of [wire.CallQuery.Session] as a row truncates a conversation's name, so that the two
// can be compared.
func SessionKey(session string) string { return format.Truncate(session, nameBytesMax) }

// isInPeriod reports whether the call's time is at or after query.Since and before query.Until, to the millisecond. A
// zero Until means no upper bound.
func isInPeriod(query *wire.CallQuery, call *wire.Call) bool {
	at, _ := time.Parse(time.RFC3339, call.At) // [Of] has written it
	isEarly := at.Before(query.Since.Truncate(time.Millisecond))
	isLate := !query.Until.IsZero() && !at.Before(query.Until.Truncate(time.Millisecond))
	return !isEarly && !isLate
}

// RuleNames returns the rules that a call's row names. Some may be "".
func RuleNames(call *wire.Call) []string {
	return slices.Concat([]string{call.Rule, call.ClaimedRule}, call.OtherRules, call.AuditRules)
}

// AgentNames returns the values of [wire.CallQuery.Agent] that select an agent. name is [wire.Call.Agent].
func AgentNames(agentID, name string) []string {
	// The agents of a workstation have the ID MACHINE.PROGRAM.
	_, program, _ := strings.Cut(agentID, ".")
	names := []string{agentID, name, program}

	// `--agent claude` becomes claude-code, and must still find an invitation that is named claude.
	for _, own := range []string{agentID, name, program} {
		if cli := agents.Lookup(own); cli != nil && cli.Name == own {
			names = append(names, cli.Agent)
		}
	}
	return names
}

// HasEffects reports whether the effects of a call have all words of [wire.CallQuery.Effect].
func HasEffects(call *wire.Call, wanted string) bool {
	if wanted == "" {
		return true
	}

	words := EffectWords(call.Effects)
	isMissing := func(word string) bool { return !slices.Contains(words, word) }
	return !slices.ContainsFunc(strings.Fields(strings.ToLower(wanted)), isMissing)
}

// EffectWords returns the sorted, distinct words that [wire.CallQuery.Effect] can match in the given effects.
func EffectWords(effects []effect.Effect) []string {
	words := make([]string, 0, 16)
	for _, one := range effects {
		words = append(words, one.Words()...)
		words = append(words, one.Labels.Names()...)
		if one.Whole {
			words = append(words, "all", "whole")
		}
		if one.Lost {
			words = append(words, "lost")
		}
		if one.TargetOrigin != "" {
			words = append(words, string(one.TargetOrigin))
		}
	}

	slices.Sort(words)
	return slices.Compact(words)
}

// EffectVocabulary returns the words that [EffectWords] can return under any constitution.
func EffectVocabulary() []string {
	words := []string{"all", "whole", "lost", string(effect.Outside), string(effect.Guessed)}
	words = append(words, "model-edge", "model-local", "model-pool", string(effect.Undeclared))
	words = append(words, effect.Strings(effect.Verbs())...)
	words = append(words, effect.Strings(effect.Nouns())...)
	return append(words, effect.Strings(effect.Places())...)
}
