package govern

import (
	"context"
	"path/filepath"
	"slices"
	"strings"

	"github.com/bizra/bizra/agent/approval"
	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/protocol/outcome"
)

// standingLooksMax limits the parts of paths that are looked up for one call. A call with more asks.
const standingLooksMax = 20_000

// standingOf describes the standing approval that a call needs.
func (g *Governor) standingOf(att *attempt) (*approval.StandingApproval, error) {
	return g.Approvals().NewStanding(att.ruled.Rule, settings.RealProject(att.call.Folder), att.call.toolVersion())
}

// covers reports whether a standing approval is for a call: no other rule matches it, and it stays in the project.
// The call may name files of other projects only if the rule is about such files.
func (g *Governor) covers(standing *approval.StandingApproval, call *Call) bool {
	judge, _ := g.liveJudge() // judging the call has reported the error
	live := liveCall(call, g.Dir)
	live.FalseAlarm = g.falseAlarmsOf(call)

	stays := true
	looks := 0
	unplaced := judge.guard.Visit(live, func(path string, runsThere bool) {
		looks += strings.Count(path, "/")
		stays = stays && looks <= standingLooksMax && coversPath(standing, path, runsThere)
	})

	// An effect in the home or the system is outside by its nature, and the person has approved a rule that says so.
	unplaced = slices.DeleteFunc(unplaced, func(e effect.Effect) bool {
		isOutside := e.Where == effect.InHome || e.Where == effect.InSystem || e.Where == effect.InCache
		return isOutside && slices.Contains(standing.Match.Where, e.Where)
	})
	approvedRule := effect.Rule{Name: standing.Rule, Decision: effect.Ask, Match: standing.Match}
	elsewhere := effect.Call{Tool: call.Tool, Effects: unplaced}
	if len(unplaced) > 0 && effect.Decide([]effect.Rule{approvedRule}, elsewhere).Verdict != effect.Allow {
		return false
	}

	ruled := judge.judge(g.subjectOf(call), live)
	isOther := func(rule *effect.Rule) bool {
		return rule.Name != standing.Rule || !settings.SameMatch(rule.Match, standing.Match)
	}
	return stays && ruled.Verdict != effect.Deny && !slices.ContainsFunc(ruled.Asking, isOther)
}

// coversPath reports whether a call under a standing approval may name a path, or run a program in it.
func coversPath(standing *approval.StandingApproval, path string, runsThere bool) bool {
	if runsThere {
		return settings.RealProject(path) == standing.Project
	}
	if slices.Contains(standing.Match.Where, effect.InHome) {
		return true
	}

	// A file that does not exist yet belongs to the project of the nearest folder that does.
	for homefile.Missing(path) && path != filepath.Dir(path) {
		path = filepath.Dir(path)
	}
	project := settings.RealProject(path)
	return project == standing.Project || project == settings.HomeFolder() || homefile.Missing(project+"/.git")
}

// useStanding submits a call under its standing approval, if it has one, and reports whether the region accepted that.
func (g *Governor) useStanding(ctx context.Context, att *attempt) bool {
	// If the region knows of a second rule, it would refuse each attempt of the waiting call, with an entry.
	if att.silence != nil || len(att.known.Rules) > 1 {
		return false
	}
	standing, err := g.standingOf(att)
	if err != nil || !g.Approvals().HasStanding(standing.ID, att.pending.Agent) || !g.covers(standing, att.call) {
		return false
	}

	ctx, cancel := context.WithTimeout(ctx, approval.StandingTimeout)
	defer cancel()

	proof := g.submitAhead(ctx, att, standing.ID, outcome.ApprovalStanding)
	if lacksApproval(&proof) && proof.Reason != outcome.ReasonApprovalDiffers {
		g.Approvals().ForgetStanding(standing.ID, att.pending.Agent)
	}
	if !att.pending.inLedger() {
		return false
	}

	att.line.Standing = true
	att.pending.Noisy = nil // nobody has seen these targets
	g.endWait(ctx, att)
	return true
}

// standingHint returns a sentence for a question, if a standing approval could have prevented it. waiting is the call's
// id, if it waits.
func (g *Governor) standingHint(att *attempt, waiting string) string {
	standing, err := g.standingOf(att)
	if err != nil || !g.Protected() {
		return ""
	}
	if g.Approvals().HasStanding(standing.ID, g.AgentID(att.call.Agent)) || !g.covers(standing, att.call) {
		return ""
	}

	// An approval for one version of a tool needs a waiting call, which names that version.
	switch {
	case standing.ToolVersion == "":
		return "To allow such calls always in this project, a person can run " +
			"`bizra approve --always " + standing.Rule + "` in it."
	case waiting != "":
		return "To allow such calls of this tool always in this project, a person can run " +
			"`bizra approve --always " + waiting + "`."
	}
	return ""
}
