// Package predict predicts a tool call's effects before its proof is submitted, including effects that can be
// determined only from the local disk. The sender signs those local effects, and an approval must list them along with
// the effects the leader finds.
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
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/toolcall"
	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard"
	"github.com/bizra/bizra/guard/leaderanalysis"
	"github.com/bizra/bizra/internal/userhome"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/go/client"
)

// Analyzer analyzes a call as the region's leader does, and also on this machine's disk as `bizra check` does.
type Analyzer struct {
	policy *constitution.Policy
	leader *leaderanalysis.Analyzer
	disk   *policy.Evaluator
}

// Attach makes a sender name this process's directories, and sign the effects that the region cannot find out. It
// returns a function that loads the analyzer. fetch is called at most once, when the analyzer is first needed.
func Attach(sender *client.Sender, fetch func() (*lint.Active, error)) func() (*Analyzer, error) {
	load := sync.OnceValues(func() (*Analyzer, error) {
		rules, err := fetch()
		if err != nil {
			return nil, err
		}

		active := rules.Constitution.Policy(rules.Region)
		onDisk := policy.NewEvaluator(rules.Policy())
		return &Analyzer{policy: active, leader: leaderanalysis.New(active), disk: onDisk}, nil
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
func (a *Analyzer) effectsToSign(sender *client.Sender, tool string, input pci.Value) ([]effect.Effect, error) {
	dirs := sender.Directories
	fields := map[string]any{"tool": tool, "input": input}
	if dirs != (client.Directories{}) {
		fields["directories"] = dirs.Fields()
	}
	data, err := pci.FromGo(fields)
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

// Rules returns the active rules.
func (a *Analyzer) Rules() []effect.Rule { return a.policy.Rules }

const approvalLasts = 5 * time.Minute // longer than the clocks of client and region may differ

// Approval returns an approval for one use of the call in a proof. It also names the effects that the region will add.
// If the call has an input, the approval is bound to it. The proof itself must not be submitted.
func (a *Analyzer) Approval(proof *client.Proof, agentID string, hasInput bool) (client.Grant, error) {
	data := proof.Payload.Data
	found := a.leader.Analyze(data, proof.Attachments, proof.TimestampMicros())
	predicted, err := fsm.EvaluateStep(toolcall.Context{Policy: a.policy, Analysis: found}, data)
	if err != nil {
		return client.Grant{}, err
	}

	grant := client.Grant{
		Call:    fmt.Sprintf("%x", proof.Digest()), // unique, and never submitted
		AgentID: agentID,
		Effects: effect.Union(effect.ReadList(pci.ReadObject(data)), predicted.Added),
		Until:   time.Now().Add(approvalLasts),
		Once:    true,
	}
	if found != nil && hasInput {
		grant.Binding = proof.Binding()
	}
	return grant, nil
}
