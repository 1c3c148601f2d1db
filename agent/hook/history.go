package hook

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/bizra/bizra/agent/hook/agentcli"
	"github.com/bizra/bizra/agent/injection"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/governance/reputation"
	"github.com/bizra/bizra/guard/condition"
	"github.com/bizra/bizra/guard/leaderanalysis"
	"github.com/bizra/bizra/guard/paths"
	"github.com/bizra/bizra/guard/secret"
	"github.com/bizra/bizra/internal/format"
)

const (
	readersMax      = 4 // each holds one line, of at most [agentcli.EventBytesMax]
	examplesMax     = 3 // for each rule
	exampleBytesMax = 300
	runningMax      = 64 // calls of a transcript that wait for their results; then the oldest is dropped
	ownIDBytes      = 16 // a shorter id, such as "call_1", is unique only in its transcript
)

// History finds out what the guard would have done about the tool calls in transcripts of Claude Code and Codex. It
// only reads.
type History struct {
	Evaluator *policy.Evaluator
	Who       *effect.Who    // the agent that made the calls; see [effect.Call]
	Own       string         // see [policy.Environment]
	Checkout  string         // if set, the absolute path of a directory to read instead of the transcripts' project
	List      bool           // report every interruption
	Progress  func(done int) // receives the number of files that are read

	starts map[string]bool // directories in which sessions began

	mu         sync.Mutex
	seen       map[[16]byte]bool // digests of the calls' ids
	report     Report
	violations []int64 // minutes of the calls that a deny rule forbids
}

// Report is what the guard would have done. Credentials in it are masked.
type Report struct {
	Transcripts int `json:"transcripts"`
	Calls       int `json:"calls"`
	Asked       int `json:"asked"`
	Denied      int `json:"denied"`
	Unseen      int `json:"unseen"`        // calls that never reach the hook; they count as allowed
	Skipped     int `json:"skipped_lines"` // too long or broken

	// These are not part of Asked and Denied. For the breaker, all transcripts count as those of one agent.
	LongestTurn      int64   `json:"longest_turn"` // calls between two prompts
	BudgetTrips      int     `json:"budget_trips"` // turns with more calls than their budget
	BreakerTrips     int     `json:"breaker_trips"`
	LowestReputation float64 `json:"lowest_reputation"`

	// Missing counts the calls in each directory that does not exist. They were evaluated without files.
	Missing       map[string]int `json:"missing_dirs"`
	Rules         []*RuleCount   `json:"rules"` // the most frequent first
	Interruptions []Interruption `json:"interruptions,omitempty"`

	Undeclared   map[string]int      `json:"undeclared_tools"` // the interrupted calls of each
	Declarations effect.Declarations `json:"declarations"`     // proposed for those tools
}

// RuleCount has the interruptions by one rule.
type RuleCount struct {
	Rule     string         `json:"rule"`
	Verdict  effect.Verdict `json:"decision"`
	Count    int            `json:"count"`
	Examples []Interruption `json:"examples"` // the latest ones that differ in what matched
}

// Interruption is a call that the guard would have denied or asked about.
type Interruption struct {
	Replayed
	Time    string `json:"time"`
	Dir     string `json:"dir"`
	Tool    string `json:"tool"`
	Command string `json:"command"` // or all arguments, as JSON
	Part    string `json:"part"`    // what the rule matched
}

func latestFirst(a, b Interruption) int {
	return cmp.Or(cmp.Compare(b.Time, a.Time), cmp.Compare(b.ID, a.ID))
}

// FindTranscripts returns the files among the paths, and the files *.jsonl in the directories among them.
func FindTranscripts(paths []string) (files []string, err error) {
	for _, root := range paths {
		if isDir(root) {
			root += string(filepath.Separator) // it may be a link
		}
		err = errors.Join(err, filepath.WalkDir(root, func(name string, e fs.DirEntry, err error) error {
			if err != nil || e.IsDir() {
				return err
			}
			isTranscript := e.Type().IsRegular() && filepath.Ext(name) == ".jsonl"
			if name == root || isTranscript {
				files = append(files, name)
			}
			return nil
		}))
	}
	return files, err
}

// Replay evaluates the calls in the files. A call that is in several files counts once.
func (h *History) Replay(ctx context.Context, files []string) (*Report, error) {
	h.starts = map[string]bool{}
	h.violations = nil
	h.seen = map[[16]byte]bool{}
	h.report = Report{
		Missing:      map[string]int{},
		Rules:        []*RuleCount{},
		Undeclared:   map[string]int{},
		Declarations: effect.Declarations{},
	}

	queue := make(chan string, len(files))
	for _, name := range files {
		queue <- name
		if h.Checkout != "" {
			// The second reading reports errors.
			_, _ = readTranscript(name, func(pastText) {}, func(c pastCall) bool {
				h.starts[c.dir] = true
				return false
			})
		}
	}
	close(queue)

	var readers sync.WaitGroup
	var failed error
	for range min(readersMax, runtime.GOMAXPROCS(0)) {
		readers.Go(func() {
			for name := range queue {
				session := &pastSession{evaluator: h.Evaluator, origins: injection.NewReplay()}
				skipped, err := readTranscript(name, session.read, func(c pastCall) bool {
					h.evaluateCall(name, &c, session)
					return ctx.Err() == nil
				})

				h.mu.Lock()
				h.report.Transcripts++
				h.report.Skipped += skipped.count
				failed = cmp.Or(failed, err, ctx.Err())
				h.Progress(h.report.Transcripts)
				h.mu.Unlock()
			}
		})
	}
	readers.Wait()

	h.replayBreaker()
	slices.SortFunc(h.report.Interruptions, latestFirst)
	slices.SortFunc(h.report.Rules, func(a, b *RuleCount) int {
		return cmp.Or(b.Count-a.Count, cmp.Compare(a.Rule, b.Rule))
	})
	return &h.report, failed
}

// replayBreaker computes the reputation as the region would.
func (h *History) replayBreaker() {
	breaker := h.Evaluator.Breaker()
	conduct := reputation.Clean()
	h.report.LowestReputation = conduct.Reputation

	slices.Sort(h.violations)
	wasOpen := false
	for i, violation := range h.violations {
		conduct.Penalize(violation, breaker)

		// The reputation keeps falling for some minutes after a violation, because it is a moving average.
		next := violation + 1 + reputation.RestoreMinutes
		if i+1 < len(h.violations) {
			next = min(next, h.violations[i+1])
		}
		for minute := violation; minute <= next; minute++ {
			status := conduct.At(minute, breaker)
			h.report.LowestReputation = min(h.report.LowestReputation, status.Reputation)
			if status.Open && !wasOpen {
				h.report.BreakerTrips++
			}
			wasOpen = status.Open
		}
	}
}

// countConduct notes what an evaluated call means for the budget of its turn, and for the reputation.
func (h *History) countConduct(turnCalls int64, forbidden bool, at time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()

	h.report.LongestTurn = max(h.report.LongestTurn, turnCalls)
	if turnCalls == h.Evaluator.TurnBudget()+1 {
		h.report.BudgetTrips++
	}
	if forbidden && !at.IsZero() {
		h.violations = append(h.violations, at.Unix()/60)
	}
}

// countCall counts a call, unless it was counted before. It reports whether the hook would evaluate the call.
func (h *History) countCall(file string, c *pastCall, missing bool) bool {
	id := c.id
	if len(id) < ownIDBytes {
		id += file + c.time + string(c.input)
	}

	sum := sha256.Sum256([]byte(id))
	h.mu.Lock()
	defer h.mu.Unlock()

	if h.seen[[16]byte(sum[:])] {
		return false
	}

	h.seen[[16]byte(sum[:])] = true
	h.report.Calls++
	if c.unseen {
		h.report.Unseen++
	} else if missing {
		h.report.Missing[c.dir]++
	}

	return !c.unseen
}

// pastSession is what a transcript has shown so far.
type pastSession struct {
	evaluator *policy.Evaluator
	earlier   []condition.EarlierCall
	origins   *injection.Replay
	running   []runningCall

	turnCalls int64 // since the last prompt
}

type runningCall struct {
	call *policy.Call
	env  policy.Environment
}

func (s *pastSession) read(text pastText) {
	if text.prompt != "" {
		s.turnCalls = 0
		s.origins.AddPrompt(text.prompt)
		return
	}

	if text.isSummary {
		return
	}
	if at := slices.IndexFunc(s.running, func(r runningCall) bool { return r.call.ID == text.call }); at >= 0 {
		ran := s.running[at]
		s.origins.AddResult(s.evaluator.SimulateTrace(ran.call, ran.env), text.output)
		s.running = slices.Delete(s.running, at, at+1)
	}
}

// evaluateCall evaluates a call after the earlier ones of its session, and adds it to them.
func (h *History) evaluateCall(file string, past *pastCall, session *pastSession) {
	env := policy.Environment{Home: homeAbove(past.dir), BizraHome: h.Own, Who: h.Who}
	env.Earlier = session.earlier
	env.Rate = session.origins.Rate
	env.Now, _ = time.Parse(time.RFC3339, past.time) // without a time, it is now
	env.Project = h.projectOf(past.dir, env.Home)
	if env.Project != "" {
		env.View.Checkout = paths.Unix(h.Checkout)
	}

	// The session went on as if the call had run, whatever the rules say about it today.
	input, err := policy.ParseInput(past.input)
	call := &policy.Call{Agent: past.agent, ID: past.id, Tool: past.tool, Input: input, Dir: past.dir}
	call.MCP = agentcli.ReadToolName(past.agent, past.tool, past.dir)
	call.Tool = call.MCP.Tool()
	session.earlier = append(session.earlier, h.Evaluator.ToEarlierCall(call, env.Now))
	if !past.unseen {
		session.turnCalls++
		session.running = append(session.running, runningCall{call, env})
		session.running = session.running[max(len(session.running)-runningMax, 0):]
	}

	if !h.countCall(file, past, env.Project == "" && !isDir(past.dir)) {
		return
	}

	v := policy.Ruling{Verdict: effect.Deny, Rule: ruleUnreadable}
	if err == nil {
		v = h.Evaluator.Simulate(call, env)
	}

	h.countConduct(session.turnCalls, v.Forbidden, env.Now)
	if v.Verdict != effect.Allow {
		h.noteUndeclared(call.Tool, &v)
		h.add(Interruption{
			Replayed{ID: past.id, Verdict: v.Verdict, Rule: v.Rule, Effects: v.Effects},
			past.time,
			past.dir,
			call.Tool,
			maskedArguments(past.input),
			v.Part,
		})
	}
}

// projectOf returns the directory for which the checkout is read, or "". That is a worktree, or the nearest directory
// above in which a session began. If the checkout shows that this is a subdirectory of another such one, it is the
// outer one.
func (h *History) projectOf(dir, home string) (root string) {
	for at := dir; h.Checkout != "" && len(at) > 1 && !paths.Under(home, at); at = path.Dir(at) {
		worktree := strings.HasSuffix(path.Dir(at), "worktrees")
		candidate := worktree || h.starts[at] || path.Base(at) == filepath.Base(h.Checkout)
		if candidate && (root == "" || isDir(h.Checkout+root[len(at):])) {
			root = at
		}
		if worktree {
			break
		}
	}
	return root
}

// maskedArguments returns the command of a call, or else all its arguments, without credentials.
func maskedArguments(input []byte) string {
	parsed, _ := policy.ParseInput(input) // broken arguments are not shown
	args := leaderanalysis.ExactArguments(parsed)
	if command, ok := args["command"].(string); ok {
		return secret.Mask(command)
	}
	if list, ok := args["command"].([]any); ok { // a password is known by the option before it
		return secret.Mask(strings.TrimSpace(fmt.Sprintln(list...)))
	}
	text, _ := json.Marshal(secret.MaskValue(args)) // it was JSON before
	return string(text)
}

func (h *History) add(in Interruption) {
	h.mu.Lock()
	defer h.mu.Unlock()

	r := &h.report
	if in.Verdict == effect.Ask {
		r.Asked++
	} else {
		r.Denied++
	}

	if h.List {
		r.Interruptions = append(r.Interruptions, in)
	}

	at := slices.IndexFunc(r.Rules, func(c *RuleCount) bool { return c.Rule == in.Rule && c.Verdict == in.Verdict })
	if at < 0 {
		at = len(r.Rules)
		r.Rules = append(r.Rules, &RuleCount{Rule: in.Rule, Verdict: in.Verdict})
	}

	rule := r.Rules[at]
	shown := map[string]bool{}
	in.Command = format.Truncate(in.Command, exampleBytesMax)
	rule.Count++
	rule.Examples = append(rule.Examples, in)
	slices.SortFunc(rule.Examples, latestFirst)
	rule.Examples = slices.DeleteFunc(rule.Examples, func(e Interruption) bool {
		drop := shown[e.Part] || len(shown) >= examplesMax
		shown[e.Part] = true
		return drop
	})
}
