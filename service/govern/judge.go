package govern

import (
	"cmp"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"

	"github.com/bizra/bizra/fsm/budget"
	"github.com/bizra/bizra/fsm/effect"
	"github.com/bizra/bizra/guard"
	"github.com/bizra/bizra/guard/disk"
	"github.com/bizra/bizra/guard/secret"
	"github.com/bizra/bizra/pci"
)

// Judge decides about tool calls by a policy. It is safe for concurrent use.
type Judge struct {
	guard  *guard.Guard
	rules  []effect.Rule
	hash   string
	tools  declarations
	limits budget.Limits
	floor  *Judge // for [Policy.signed]; may be nil
}

// NewJudge returns a judge for a policy. In doubtful cases it reads files, for example to find out whether work is
// committed, where a link leads, or what a script does. If the project's folder does not exist, it decides by the call
// alone.
func NewJudge(p *Policy) *Judge {
	j := &Judge{
		guard:  guard.New(guard.Config{Labels: p.Labels, ReadFiles: true}),
		rules:  p.Rules,
		hash:   p.Hash,
		tools:  p.tools,
		limits: p.limits(),
	}
	if p.signed != nil {
		j.floor = NewJudge(p.signed)
	}
	return j
}

// Judgment is the decision about a tool call, with its reason.
type Judgment struct {
	Decision effect.Verdict
	Rule     string          // name of the rule that decided; "" if none did
	Message  string          // message of the rule
	Part     string          // part of the call that the rule matched
	Main     *effect.Effect  // effect that the rule matched, otherwise the most severe one; nil without effects
	Effects  []effect.Effect // all effects, as the proof has them
	Policy   string          // hash of the constitution that decided

	findings []guard.Finding
	private  bool // see [withoutMemories]

	secrets []secret.Credential // that a person could declare false alarms; nil if there are too many to list
}

// Judge decides about a tool call.
func (j *Judge) Judge(c guard.Call) Judgment {
	got := j.byOwnRules(c)
	if j.floor != nil {
		if least := j.floor.Judge(c); least.Decision.Stricter(got.Decision) {
			return least
		}
	}
	return got
}

func (j *Judge) byOwnRules(c guard.Call) Judgment {
	findings := j.guard.Examine(c)
	all := make([]effect.Effect, len(findings))
	for i, f := range findings {
		all[i] = f.Effect
	}

	got := Judgment{Decision: effect.Allow, Effects: guard.Effects(findings), Policy: j.hash, findings: findings}
	if len(all) > 0 {
		got.Main = &all[0]
	}

	v := effect.Decide(j.rules, all)

	// A proof has room for a limited number of effects, and the region decides by those. So if they lead to a
	// stricter decision, use that one.
	if recorded := effect.Decide(j.rules, got.Effects); recorded.Verdict.Stricter(v.Verdict) {
		rule := j.rules[recorded.Rule]
		got.Decision = rule.Decision
		got.Rule = rule.Name
		got.Message = rule.Message
		return got
	}

	if v.Rule >= 0 {
		rule := j.rules[v.Rule]
		got.Decision, got.Rule, got.Message, got.Part, got.Main = rule.Decision, rule.Name, cmp.Or(findings[v.Effect].Advice, rule.Message), findings[v.Effect].Part, &all[v.Effect]
	}
	return got
}

// Machine describes where a call was made. The zero value is this machine and this user, as the hook sees them.
type Machine struct {
	Home    string    // the user's home folder
	Own     string    // the governor's home; with "", the guard knows only ~/.bizra
	Project string    // the project's root; with "", it is looked up on the disk
	View    disk.View // differences from the disk
}

// JudgeCall decides about a call as the hook does. It records nothing.
func (j *Judge) JudgeCall(c *Call, m Machine) Judgment { return j.Judge(m.call(j.tools.apply(c))) }

// call returns what the guard needs to know about a call.
func (m Machine) call(c *Call) guard.Call {
	call := toolCall(c, cmp.Or(m.Home, homeFolder()), cmp.Or(m.Project, projectOf(c.Folder)))
	call.Own = m.Own
	call.View = m.View
	return call
}

func toolCall(c *Call, home, project string) guard.Call {
	return guard.Call{
		Tool:     c.Tool,
		Input:    argumentsOf(c.Input),
		Dir:      cmp.Or(c.Folder, home),
		Bases:    c.Bases,
		Home:     home,
		Project:  project,
		Declared: c.Declared,
		Writes:   c.Writes,
	}
}

// argumentsOf returns the arguments of a tool call. Without any, it returns nil. An input that is not an object, such
// as a bare command or patch, becomes the argument "input". Otherwise the guard would see nothing, and allow the call.
func argumentsOf(input pci.Value) (arguments map[string]any) {
	text := input.AppendCanonical(nil)
	if kind := input.Kind(); kind != pci.ObjectKind && kind != pci.NullKind {
		text = fmt.Appendf(nil, `{"input":%s}`, text)
	}
	_ = json.Unmarshal(text, &arguments) // it is an object or null
	return arguments
}

func membersOf(object pci.Value) map[string]any {
	members := map[string]any{}
	for _, m := range object.Members() {
		members[m.Name] = m.Value
	}
	return members
}

// projectOf is [disk.Project] for this user.
func projectOf(folder string) string { return disk.Project(folder, homeFolder()) }

func homeFolder() string {
	home, err := os.UserHomeDir()
	if err != nil {
		return "/"
	}
	return filepath.Clean(home)
}

// liveCall returns what the guard needs to know about a call on this machine. dir is the governor's home.
func liveCall(c *Call, dir string) guard.Call {
	own, _ := filepath.Abs(dir) // without a working directory, the guard knows only ~/.bizra
	return Machine{Own: own}.call(c)
}

// CheckCommand decides about a shell command as if an agent ran it in a folder of this machine. It records nothing.
// own is the governor's home; with "", the guard knows only ~/.bizra.
func (j *Judge) CheckCommand(command, folder, own string) Judgment {
	call := Machine{Own: own}.call(j.tools.apply(&Call{Tool: "Bash", Folder: folder}))
	call.Input = map[string]any{"command": command}
	return j.Judge(call)
}
