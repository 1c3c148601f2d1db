package govern

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"syscall"

	"github.com/bizra/bizra/fsm/effect"
	"github.com/bizra/bizra/guard"
)

// If the governor itself fails, for example because the disk is full or the configuration is wrong, harmful calls must
// not run. But the agent must still be able to work, because it often finds the fault. So a call that only reads and
// that no rule forbids runs without a record. All other calls are denied, with an explanation.

// withoutRecord answers a call that could not be recorded.
func (g *Governor) withoutRecord(ctx context.Context, c *Call, j *Judgment, n *runningCall, fault error) Decision {
	if g.Config.Mode == Observe {
		return Decision{Verdict: effect.Allow, Warning: "bizra could not record this call: " + Explain(fault)}
	}

	a := answerFault(c, j, fault)
	if a.Verdict == effect.Deny && j.Decision == effect.Allow {
		if !diskFull(fault) { // with a full disk, that command would fail too
			a.Warning += ". Until this is fixed, `bizra hook mode observe` lets all calls run" // only the user sees a warning; the agent could run the command
		}
		if g.putDenial(ctx, c, n, n.withheld(fault), denial{}, itemWithheld) == nil { // the fault may prevent this too, and the answer reports it
			_ = g.submitNow(ctx)
		}
	}

	return a
}

// WithoutHome decides about a call if [Open] has failed for the home dir. It applies the built-in rules.
func WithoutHome(c *Call, dir string, fault error) Decision {
	j := NewJudge(DefaultPolicy()).Judge(liveCall(c, dir))
	d := answerFault(c, &j, fault)
	d.Rule = j.Rule
	d.Effects = j.Effects
	return d
}

func answerFault(c *Call, j *Judgment, fault error) Decision {
	why := Explain(fault)
	switch {
	case j.Decision != effect.Allow:
		return Decision{Verdict: effect.Deny, Reason: j.reason(), Warning: "bizra could not record this denial: " + why}
	case onlyReads(c, j):
		return Decision{Verdict: effect.Allow, Warning: "bizra could not record this call: " + why}
	}

	return Decision{
		Verdict: effect.Deny,
		Reason:  fmt.Sprintf("bizra cannot record this call, so it may not run: %s. Calls that only read still run, such as ls, cat and df. Tell the user.", why),
		Warning: "bizra cannot record calls, so only those that read run: " + why,
	}
}

func diskFull(fault error) bool {
	return errors.Is(fault, syscall.ENOSPC) || errors.Is(fault, syscall.EDQUOT)
}

// Explain describes a fault and how to fix it.
func Explain(fault error) string {
	if diskFull(fault) {
		return "the disk that bizra writes to is full: free some space"
	}
	return fault.Error()
}

// Tools and programs that change nothing. Each addition lets more calls run without a record.
const (
	readingTools    = "Read Grep Glob LS NotebookRead read_file read_many_files list_directory glob grep grep_search search_file_content view read list"
	readingPrograms = "cat cd df du echo free grep head id ls ps pwd stat tail uname uptime wc which whoami"
)

// onlyReads reports whether a call certainly changes nothing. Its effects do not show that, because harmless changes
// have none.
func onlyReads(c *Call, j *Judgment) bool {
	if slices.ContainsFunc(j.Effects, func(e effect.Effect) bool { return e.Does != effect.Read }) {
		return false
	}

	command, isCommand := guard.Subject(c.Tool, argumentsOf(c.Input))
	if !isCommand {
		return slices.Contains(strings.Fields(readingTools), c.Tool)
	}

	command = strings.ReplaceAll(command, "&&", "|")
	if strings.ContainsAny(command, "&;<>$`(){}\\\n") {
		return false // it may write, or run something else
	}

	for part := range strings.SplitSeq(command, "|") {
		words := strings.Fields(part)
		if len(words) == 0 || !slices.Contains(strings.Fields(readingPrograms), words[0]) {
			return false
		}
	}

	return true
}
