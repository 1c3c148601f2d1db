package signing

import (
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/policy/lint"
	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard"
	"github.com/bizra/bizra/internal/userhome"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/go/analysis"
	"github.com/bizra/bizra/sdk/go/client"
)

// CallAnalyzer analyzes a call as the region's leader does, and also on this machine's disk as `bizra check` does.
type CallAnalyzer struct {
	Policy *constitution.Policy // the active rules
	Leader *analysis.Analyzer   // finds what the leader will find
	disk   *policy.Evaluator
}

// AnalyzeCalls makes a sender attach this process's folders, and sign what the region cannot find out. It calls fetch
// only once the analyzer is needed.
func AnalyzeCalls(sender *client.Sender, fetch func() (*lint.InForce, error)) func() (*CallAnalyzer, error) {
	load := sync.OnceValues(func() (*CallAnalyzer, error) {
		rules, err := fetch()
		if err != nil {
			return nil, err
		}

		active := rules.Constitution.Policy(rules.Region)
		onDisk := policy.NewEvaluator(rules.Policy())
		return &CallAnalyzer{Policy: active, Leader: analysis.New(active), disk: onDisk}, nil
	})

	sender.Directories = client.WorkingDirectories()
	sender.Effects = func(
		tool string, input pci.Value, _ map[string][]string, _ effect.Declarations,
	) ([]effect.Effect, error) {
		analyzer, err := load()
		if err != nil {
			return nil, err
		}
		return analyzer.effectsToSign(sender, tool, input)
	}
	return load
}

// effectsToSign returns the effects of a call with and without the disk, or nil if the region will find them all.
func (a *CallAnalyzer) effectsToSign(sender *client.Sender, tool string, input pci.Value) ([]effect.Effect, error) {
	folders := sender.Directories
	fields := map[string]any{"tool": tool, "input": input}
	if folders != (client.Directories{}) {
		fields["folders"] = folders.Fields()
	}
	data, err := pci.FromGo(fields)
	if err != nil {
		return nil, fmt.Errorf("read the input: %w", err)
	}

	// There is no analysis if the user has replaced the input by a digest.
	found := a.Leader.Analyze(data, nil)
	if found == nil {
		return nil, nil
	}

	own, _ := userhome.Dir() // without one, the guard knows only ~/.bizra
	call := &policy.Call{Tool: tool, Input: input, Folder: folders.Dir}
	onDisk := a.disk.Simulate(call, policy.Environment{Own: own, Now: time.Now()}).Effects

	isPrivate := sender.Texts == client.TextsNone
	onlyOnDisk := func(e effect.Effect) bool { return !slices.Contains(found.Effects, e) }
	if !isPrivate && !slices.ContainsFunc(onDisk, onlyOnDisk) {
		return nil, nil
	}

	// If there are too many effects for one proof, the guard replaces the last ones.
	all := slices.Concat(onDisk, found.Effects)
	slices.SortStableFunc(all, effect.BySeverity)
	findings := make([]guard.Finding, len(all))
	for i := range all {
		findings[i].Effect = all[i]
	}
	return guard.Effects(findings), nil
}
