// Package predict predicts a tool call's effects before its proof is submitted, including effects that can be
// determined only from the local disk. The sender signs those local effects.
//
// Predictions are advisory: the region analyzes and evaluates every call independently.
package predict

import (
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/policy/lint"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard"
	"github.com/bizra/bizra/guard/leaderanalysis"
	"github.com/bizra/bizra/internal/userhome"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/go/client"
)

// analyzer analyzes a call as the region's leader does, and also on this machine's disk as `bizra check` does.
type analyzer struct {
	leader *leaderanalysis.Analyzer
	disk   *policy.Evaluator
}

// Attach makes a sender name this process's directories, and sign the effects that the region cannot find out.
// fetch is called at most once, when the rules are first needed.
func Attach(sender *client.Sender, fetch func() (*lint.Active, error)) {
	load := sync.OnceValues(func() (*analyzer, error) {
		rules, err := fetch()
		if err != nil {
			return nil, err
		}

		active := rules.Constitution.Policy(rules.Region)
		onDisk := policy.NewEvaluator(rules.Policy())
		return &analyzer{leader: leaderanalysis.New(active), disk: onDisk}, nil
	})

	sender.Directories = client.WorkingDirectories()
	sender.Effects = func(
		tool string, input pci.Value, _ map[string][]string, _ effect.Declarations,
	) ([]effect.Effect, error) {
		a, err := load()
		if err != nil {
			return nil, err
		}
		return a.effectsToSign(sender, tool, input)
	}
}

// effectsToSign returns the effects of a call with and without the disk, or nil if the region will find them all.
func (a *analyzer) effectsToSign(sender *client.Sender, tool string, input pci.Value) ([]effect.Effect, error) {
	dirs := sender.Directories
	fields := map[string]any{"tool": tool, "input": input}
	if dirs != (client.Directories{}) {
		fields["directories"] = dirs.Fields()
	}
	data, err := pci.FromGoWithin(fields, pci.Limits{BytesMax: pci.UnsignedBytesMax})
	if err != nil {
		return nil, fmt.Errorf("failed to read the input: %w", err)
	}

	// There is no analysis if the user has replaced the input by a digest.
	found := a.leader.Analyze(data, nil, time.Now().UnixMicro())
	if found == nil {
		return nil, nil
	}

	own, _ := userhome.Dir() // without one, the guard knows only ~/.bizra
	call := &policy.Call{Tool: tool, Input: input, Dir: dirs.Dir}
	onDisk := a.disk.Simulate(call, policy.Environment{BizraHome: own, Now: time.Now()}).Effects

	isPrivate := sender.Attachments == client.AttachmentsNone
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
