package govern

import (
	"cmp"
	"path/filepath"
	"time"

	"github.com/bizra/bizra/fsm/budget"
	"github.com/bizra/bizra/fsm/effect"
	"github.com/bizra/bizra/guard"
	"github.com/bizra/bizra/guard/disk"
	"github.com/bizra/bizra/guard/secret"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/service/calltext"
	"github.com/bizra/bizra/service/settings"
	"github.com/bizra/bizra/service/store"
)

// Judge decides about tool calls by a policy. It is safe for concurrent use.
type Judge struct {
	guard  *guard.Guard
	rules  []effect.Rule
	hash   string
	tools  effect.Declarations
	limits budget.Limits
	floor  *Judge // for [Policy.Floor]; may be nil
}

// NewJudge returns a judge for a policy. In doubtful cases it reads files, for example to find out whether work is
// committed, where a link leads, or what a script does. If the project's folder does not exist, it decides by the call
// alone.
func NewJudge(p *settings.Policy) *Judge {
	j := &Judge{
		guard:  guard.New(guard.Config{Labels: p.Labels, ReadFiles: true}),
		rules:  p.Rules,
		hash:   p.Hash,
		tools:  p.Tools,
		limits: p.Limits(),
	}
	if p.Floor != nil {
		j.floor = NewJudge(p.Floor)
	}
	return j
}

// RuleDecision is the decision about a tool call, with its reason.
type RuleDecision struct {
	Verdict effect.Verdict
	Rule    string          // name of the rule that decided; "" if none did
	Message string          // message of the rule
	Part    string          // part of the call that the rule matched
	Main    *effect.Effect  // effect that the rule matched, otherwise the most severe one; nil without effects
	Effects []effect.Effect // all effects, as the proof has them
	Policy  string          // hash of the constitution that decided

	findings []guard.Finding
	private  bool // see [withoutMemories]

	secrets []secret.Credential // that a person could declare false alarms; nil if there are too many to list
}

// Judge decides about a tool call.
func (j *Judge) Judge(c guard.Call) RuleDecision {
	got := j.byOwnRules(c)
	if j.floor != nil {
		if least := j.floor.Judge(c); least.Verdict.Stricter(got.Verdict) {
			return least
		}
	}
	return got
}

func (j *Judge) byOwnRules(call guard.Call) RuleDecision {
	findings := j.guard.Examine(call)
	all := make([]effect.Effect, len(findings))
	for i, finding := range findings {
		all[i] = finding.Effect
	}

	ruled := RuleDecision{Verdict: effect.Allow, Effects: guard.Effects(findings), Policy: j.hash, findings: findings}
	if len(all) > 0 {
		ruled.Main = &all[0]
	}

	// A proof has room for a limited number of effects, and the region decides by those. So if they lead to a
	// stricter decision, use that one.
	match := effect.Decide(j.rules, effect.Call{Effects: all})
	if inProof := effect.Decide(j.rules, effect.Call{Effects: ruled.Effects}); inProof.Verdict.Stricter(match.Verdict) {
		ruled.setRule(&j.rules[inProof.Rule])
		return ruled
	}

	if match.Rule >= 0 {
		finding := findings[match.Effect]
		ruled.setRule(&j.rules[match.Rule])
		ruled.Message = cmp.Or(finding.Advice, ruled.Message)
		ruled.Part = finding.Part
		ruled.Main = &all[match.Effect]
	}
	return ruled
}

func (j *RuleDecision) setRule(rule *effect.Rule) {
	j.Verdict = rule.Decision
	j.Rule = rule.Name
	j.Message = rule.Message
}

// Machine describes where a call was made. The zero value is this machine and this user, as the hook sees them.
type Machine struct {
	Home    string    // the user's home folder
	Own     string    // the governor's home; with "", the guard knows only ~/.bizra
	Project string    // the project's root; with "", it is looked up on the disk
	View    disk.View // differences from the disk
}

// JudgeCall decides about a call as the hook does. It records nothing.
func (j *Judge) JudgeCall(c *Call, m Machine) RuleDecision {
	return j.Judge(m.call(withDeclaration(j.tools, c)))
}

// call returns what the guard needs to know about a call.
func (m Machine) call(c *Call) guard.Call {
	call := toolCall(c, cmp.Or(m.Home, settings.HomeFolder()), cmp.Or(m.Project, settings.ProjectOf(c.Folder)))
	call.Own = m.Own
	call.View = m.View
	return call
}

func toolCall(c *Call, home, project string) guard.Call {
	return guard.Call{
		Tool:     c.Tool,
		Input:    calltext.Arguments(c.Input),
		Dir:      cmp.Or(c.Folder, home),
		Bases:    c.Bases,
		Home:     home,
		Project:  project,
		Declared: c.Declared,
		Writes:   c.Writes,
	}
}

// liveCall returns what the guard needs to know about a call on this machine. dir is the governor's home.
func liveCall(c *Call, dir string) guard.Call {
	own, _ := filepath.Abs(dir) // without a working directory, the guard knows only ~/.bizra
	return Machine{Own: own}.call(c)
}

// CheckCommand decides about a shell command as if an agent ran it in a folder of this machine. It records nothing.
// own is the governor's home; with "", the guard knows only ~/.bizra.
func (j *Judge) CheckCommand(command, folder, own string) RuleDecision {
	call := Machine{Own: own}.call(withDeclaration(j.tools, &Call{Tool: "Bash", Folder: folder}))
	call.Input = map[string]any{"command": command}
	return j.Judge(call)
}

// judge decides about a tool call and starts its log record.
func (g *Governor) judge(call *Call, at time.Time) (*store.LogLine, *RuleDecision) {
	judge, err := g.liveJudge()
	live := liveCall(call, g.Dir)
	ruled := judge.judgeExcept(live, g.falseAlarmsOf(call))

	shown, private := withoutMemories(call.Tool, live.Input)
	if private {
		ruled.private = true
		ruled.withholdMemories()
	}

	line := newLine(call, &ruled, at)
	line.Project = live.Project
	line.Input = calltext.MaskedInput(shown)
	line.Command = calltext.WithHiddenParts(calltext.Command(call.Tool, call.Folder, shown), ruled.findings)
	if err != nil {
		line.Error = format.Clip(err.Error(), store.ErrorMax)
	}
	return line, &ruled
}

// newLine returns the first line of a call for the log, without its project and its input.
func newLine(call *Call, ruled *RuleDecision, at time.Time) *store.LogLine {
	return &store.LogLine{
		ID:           store.NewID(),
		At:           store.TimeText(at),
		Agent:        settings.AgentName(call.Agent),
		Version:      call.AgentVersion,
		Folder:       call.Folder,
		Session:      call.Session,
		Subagent:     call.Subagent,
		SubagentType: call.SubagentType,
		Permissions:  call.Permissions,
		Tool:         call.Tool,
		Declared:     call.Declared,
		Definition:   call.Definition,
		Effects:      ruled.Effects,
		Main:         ruled.Main,
		Decision:     ruled.Verdict,
		Rule:         ruled.Rule,
		Message:      ruled.Message,
		Part:         ruled.Part,
	}
}

// liveJudge returns the judge of the rules in force. With an error, it returns that of the built-in rules.
func (g *Governor) liveJudge() (*Judge, error) {
	if g.rules != nil {
		return g.rules, nil
	}
	policy, err := g.PolicyOrDefault()
	return NewJudge(policy), err
}
