package hook

import (
	"bufio"
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/hook/agentcli"
	"github.com/bizra/bizra/agent/injection"
	"github.com/bizra/bizra/agent/internal/lineio"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard/paths"
)

// ruleUnreadable is the rule in the result for an event that cannot be read. The hook denies such events.
const ruleUnreadable = "unreadable-event"

// Replayed is the decision about one recorded event.
type Replayed struct {
	ID      string          `json:"id"`
	Verdict effect.Verdict  `json:"decision"`
	Rule    string          `json:"rule"`
	Effects []effect.Effect `json:"effects"`
	Targets effect.Targets  `json:"targets,omitzero"`
	Reason  string          `json:"reason,omitempty"` // only if a target is noise

	Problem string `json:"-"` // why the event cannot be read
}

// Replay decides about recorded events. It needs no home, no node, and not the directories in the events. Each line of
// in is an event, or an object with the fields "event", "id" and "files". Replay calls each for every line that is not
// empty. Without an id, it uses the line's number.
//
// Prompts and results are allowed, and count for the later calls of their session; see [injection.Replay].
func Replay(j *policy.Evaluator, in io.Reader, each func(Replayed) error) error {
	r := bufio.NewReader(in)
	sessions := &recentSessions{evicted: map[string]bool{}}
	for number := 1; ; number++ {
		line, err := lineio.ReadLine(r, agentcli.EventBytesMax)
		if err != nil && !errors.Is(err, io.EOF) {
			return fmt.Errorf("failed to read line %d: %w", number, err)
		}
		if len(bytes.TrimSpace(line)) > 0 {
			got := replayEvent(j, sessions, line)
			got.ID = cmp.Or(got.ID, strconv.Itoa(number))
			if err := each(got); err != nil {
				return err
			}
		}

		if err != nil { // the end
			return nil //nolint:nilerr // see above
		}
	}
}

// recentSessionsMax limits the sessions whose events may alternate in a file. Each takes at most 4 MB.
const recentSessionsMax = 256

// recentSessions has the sessions of a file.
type recentSessions struct {
	kept    []recentSession // the one with the latest event comes last
	evicted map[string]bool // by [homefile.KeyOf]; these have a gap if they return
}

type recentSession struct {
	id      string
	origins *injection.Replay
}

func (all *recentSessions) originsOf(id string) *injection.Replay {
	session := recentSession{id: id}
	if at := slices.IndexFunc(all.kept, func(other recentSession) bool { return other.id == id }); at >= 0 {
		session = all.kept[at]
		all.kept = slices.Delete(all.kept, at, at+1)
	} else {
		session.origins = injection.NewReplay()
	}
	if all.evicted[homefile.KeyOf(id)] {
		session.origins.NoteGap()
	}

	if len(all.kept) == recentSessionsMax {
		all.evicted[homefile.KeyOf(all.kept[0].id)] = true
		all.kept = slices.Delete(all.kept, 0, 1)
	}
	all.kept = append(all.kept, session)
	return session.origins
}

func replayEvent(evaluator *policy.Evaluator, sessions *recentSessions, line []byte) Replayed {
	got := Replayed{Verdict: effect.Allow, Effects: []effect.Effect{}}
	event := line
	var outer struct{ ID, Event, Files json.RawMessage }
	if json.Unmarshal(line, &outer) == nil && outer.Event != nil {
		got.ID = strings.Trim(string(outer.ID), `"`)
		event = outer.Event
		_ = json.Unmarshal(outer.ID, &got.ID) // an id that is not a string stays as it is
	}

	e, err := agentcli.ParseEvent("", event)
	if e.LostResult {
		sessions.originsOf(e.Session).NoteGap()
	}

	var files map[string]string
	if err == nil && outer.Files != nil && json.Unmarshal(outer.Files, &files) != nil {
		err = errors.New(`"files" must map file names to their contents, such as {"package.json": "{}"}`)
	}
	if err != nil {
		got.Verdict = effect.Deny
		got.Rule = ruleUnreadable
		got.Problem = err.Error()
		return got
	}

	env := recordedMachine(e, files)
	origins := sessions.originsOf(e.Session)
	env.Rate = origins.Rate
	switch e.Kind {
	case agentcli.Prompt:
		origins.AddPrompt(e.Prompt)
	case agentcli.AfterTool:
		origins.AddResult(evaluator.SimulateTrace(CallOf(e), env), resultOf(e, &agentcli.Response{}).Output)
	case agentcli.BeforeTool:
		got.setRuling(evaluator.Simulate(CallOf(e), env))
	default:
	}
	return got
}

func (r *Replayed) setRuling(ruled policy.Ruling) {
	r.Verdict = ruled.Verdict
	r.Rule = ruled.Rule
	r.Effects = append(r.Effects, ruled.Effects...)
	r.Targets = ruled.Targets
	if ruled.Targets.Noise > 0 {
		r.Reason = ruled.Explanation()
	}
}

// recordedMachine returns the machine of a recorded event. The names of files are relative to the event's directory, or
// begin with / or ~/.
func recordedMachine(e *agentcli.Event, files map[string]string) policy.Environment {
	m := policy.Environment{Home: recordedHome(e)}
	dir := paths.Unix(e.Directory)
	m.View.Files = map[string]string{}
	for name, text := range files {
		m.View.Files[paths.New(m.Home, dir).Abs(name, dir)] = text
	}

	if isDir(e.Directory) {
		return m
	}

	// Without the directory, the project is where the files have a .git, or the directory after which Claude Code named
	// that of its transcripts.
	named := path.Base(path.Dir(paths.Unix(e.Transcript)))
	for at := dir; path.IsAbs(at) && !paths.Under(m.Home, at) && m.Project == ""; at = path.Dir(at) {
		if m.View.Has(at+"/.git") || strings.NewReplacer("/", "-", ".", "-", "_", "-").Replace(at) == named {
			m.Project = at
		}
	}

	return m
}

func isDir(name string) bool {
	info, err := os.Stat(name)
	return err == nil && info.IsDir()
}

// recordedHome returns the home directory of the user in a recorded event. CLIs store their transcripts in a hidden
// directory there.
func recordedHome(e *agentcli.Event) string {
	if home, _, found := strings.Cut(paths.Unix(e.Transcript), "/."); found && path.IsAbs(home) {
		return home
	}
	return cmp.Or(homeAbove(e.Directory), "/root")
}

// homeAbove returns the home that contains a directory of this or another machine, or "" if the directory's path does
// not show it.
func homeAbove(dir string) string {
	dir = paths.Unix(dir)
	if home, _ := os.UserHomeDir(); len(home) > 1 && paths.Under(dir, paths.Unix(home)) {
		return paths.Unix(home)
	}

	for at := dir; len(path.Dir(at)) > 1; at = path.Dir(at) {
		for _, pattern := range []string{"/home/*", "/users/*", "/?/users/*"} {
			if ok, _ := path.Match(pattern, strings.ToLower(at)); ok {
				return at
			}
		}
	}

	if paths.Under(dir, "/root") {
		return "/root"
	}
	return ""
}
