// Package guard statically analyzes an AI agent's tool call to determine its effects.
//
// [Guard.Examine] converts a call into effects such as "delete all files, home". It traces shell commands through
// variables, functions, wrappers and pipes, and resolves each operand to a location. It never executes or modifies
// anything, and leaves the decision to the constitution's rules ([effect.Decide]).
//
// The guard analyzes only the call as written, so a program that conceals its behavior can evade it.
//
// # Terms
//
//   - To follow a command or an argument is to simulate it in a [shell.Shell], which collects the findings.
//   - A finding is an effect together with its part: the piece of the call that causes it.
//   - A guess is a finding that rests only on a name. It can require approval, but only a rule that names the tool can
//     deny a call because of it.
//   - A touch is an ordinary access to a file, host or branch. It becomes a finding only if it gets a label.
//   - An unplaced finding may happen outside the project, in a place that the call does not name.
//   - An interpretation is one way in which a tool could read its arguments. The guard follows each of them.
//   - An unknown tool is one whose name the guard does not list, such as most tools of MCP servers.
package guard

import (
	"cmp"
	"slices"
	"strings"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard/disk"
	"github.com/bizra/bizra/guard/internal/label"
	"github.com/bizra/bizra/guard/internal/programs"
	"github.com/bizra/bizra/guard/internal/work"
	"github.com/bizra/bizra/guard/mark"
	"github.com/bizra/bizra/guard/paths"
	"github.com/bizra/bizra/guard/secret"
	"github.com/bizra/bizra/guard/shell"
)

// Call is a tool call as an agent reports it.
type Call struct {
	Tool    string         // as the agent names it, such as "Bash", "apply_patch" or "mcp__db__query"
	Input   map[string]any // the tool's arguments, as encoding/json decodes an object
	Dir     string         // absolute path of the working directory
	Bases   []string       // other directories from which the tool may resolve a relative path
	Granted []string       // directories that the user gave to the tool; a write there counts as one in the project
	Home    string         // absolute path of the user's home directory
	Project string         // absolute path of the project's root; "" means Dir
	Own     string         // absolute path of the directory with bizra's files, if it is not ~/.bizra
	View    disk.View      // for a recorded call; see [Config.ReadFiles]

	Declared *effect.Declaration // may be nil
	Writes   bool                // an annotation says that the tool writes
	Destroys bool                // an annotation says that the tool may destroy something
	Reads    bool                // an annotation says that the tool only reads; it removes no effect

	// These decide whether a tool gets the label [effect.Undeclared].
	Described    bool // the tool may have a declaration in code that this analysis cannot see
	NamesServers bool // the agent is a CLI that names MCP tools with their server, so any other tool is its own
	FromSDK      bool // the developer can declare the tool in code

	Budget *Budget // may be nil

	// FalseAlarm is asked about each literal value that would count as a secret. If it reports true, the value counts
	// as ordinary text. It may be nil.
	FalseAlarm func(secret.Credential) bool

	meter *work.Meter
	disk  *disk.Disk // nil if no files are read
}

// Budget limits the total work for all interpretations of a call, in bytes of text. Once it is spent, the remaining
// interpretations count as unknown code. One that has begun is stopped only by the [work.Meter], which all calls with
// this budget share.
type Budget struct {
	Left    int
	PerPass int // fixed charge for each pass over a call, on top of the shell's work

	meter *work.Meter
}

// Limits of the [work.Meter] for one call.
const (
	workMax     = 8 << 20
	diskWorkMax = 32 << 20 // with the scripts of the project
	workPerByte = 32       // is added without a [Budget], where an input may have any size
)

// meterFor returns the work meter for a call: the one that all calls with its budget share, or, without a budget, a new
// one whose limit grows with the input.
func (g *Guard) meterFor(call Call) *work.Meter {
	limit := workMax
	if g.readFiles {
		limit = diskWorkMax
	}
	if call.Budget == nil {
		return work.NewMeter(limit+workPerByte*textBytes(call.Input), g.yield)
	}

	if call.Budget.meter == nil {
		call.Budget.meter = work.NewMeter(limit, g.yield)
	}
	return call.Budget.meter
}

// textBytes returns the size of all strings in a value.
func textBytes(value any) (size int) {
	switch value := value.(type) {
	case string:
		return len(value)
	case []any:
		for _, element := range value {
			size += textBytes(element)
		}
	case map[string]any:
		for _, field := range value {
			size += textBytes(field)
		}
	}
	return size
}

// isSpent reports whether the budget is used up. A nil budget is unlimited.
func (b *Budget) isSpent() bool { return b != nil && (b.Left <= 0 || b.meter.IsSpent()) }

// charge deducts the work of a shell that has followed a call.
func (b *Budget) charge(s *shell.Shell) {
	if b != nil {
		b.Left -= b.PerPass + s.Work()
	}
}

// Finding is an effect and the part of the call that causes it. The part may contain paths and commands, so it must not
// leave the machine. Credentials in it are masked.
type Finding struct {
	effect.Effect
	Part   string `json:"part,omitempty"`
	Advice string `json:"-"` // if it is set, it explains a denial better than the message of the rule

	unplaced bool // see [shell.Shell.Unplaced]
}

// Config configures a guard. The zero value is valid.
type Config struct {
	// Labels maps each label to its patterns for paths, hosts, branches and other names; see package label.
	Labels map[string][]string
	// ReadFiles lets the guard read files of this machine to settle doubtful cases: it follows links, reads the
	// project's scripts that a call runs, and checks in git's files whether work is committed.
	ReadFiles bool
	// EffectsOnly leaves out the parts of findings, which are costly to mask.
	EffectsOnly bool
	// Yield is called between small units of work. It may block, to let other work run, and may be nil.
	Yield func()
}

const partBytesMax = 120

const tooMuchWork = "the analysis exceeded its work limit"

// panickedPart stands for the part of a call at which the guard panicked.
const panickedPart = "a part that the guard failed to analyze"

// Guard examines calls. It may be used concurrently.
type Guard struct {
	labels      map[string][]string
	readFiles   bool
	machine     *disk.Machine
	effectsOnly bool
	yield       func()
	visit       func(path string, runs bool) // see [Guard.Visit]
	started     *shell.Started               // see [Guard.Trace]
}

// New returns a guard.
func New(cfg Config) *Guard {
	return &Guard{
		labels:      cfg.Labels,
		readFiles:   cfg.ReadFiles,
		machine:     &disk.Machine{},
		effectsOnly: cfg.EffectsOnly,
		yield:       cfg.Yield,
	}
}

// unknownCode is the effect of code that the guard cannot follow.
var unknownCode = effect.Effect{Does: effect.Run, What: effect.Code, Where: effect.UnknownPlace, Whole: true}

// UnknownCode returns the effect of a call that cannot be followed.
func UnknownCode() effect.Effect { return unknownCode }

// Examine returns the effects of a call, the most severe first. If the guard cannot follow the call, it reports "run
// unknown code".
func (g *Guard) Examine(call Call) (found []Finding) {
	// This is the last resort. A panic while the call is followed ends only one statement; see [shell.Shell.Isolate].
	defer func() {
		if recover() != nil {
			found = []Finding{{Effect: unknownCode, Part: panickedPart}}
		}
	}()

	if call.Budget.isSpent() {
		return []Finding{{Effect: unknownCode}}
	}
	if call.Project == "" {
		call.Project = call.Dir
	}

	call.meter = g.meterFor(call)
	if g.readFiles {
		call.disk = g.machine.Open(paths.Unix(call.Project), call.View)
	}

	var all []shell.Finding
	var matcher *label.Matcher
	inputs, complete := interpretations(call.Tool, call.Input)
	if !complete {
		all = append(all, shell.Unfollowed(call.Tool, "its arguments have too many possible interpretations"))
	}

	// Follow each interpretation from each directory that the tool may resolve relative paths from.
	for _, in := range inputs {
		if call.Budget.isSpent() {
			all = append(all, shell.Unfollowed(call.Tool, tooMuchWork))
			break
		}

		for _, dir := range append([]string{call.Dir}, call.Bases...) {
			variant := call
			variant.Input = in
			variant.Dir = dir
			s := g.followInNewShell(variant, false)
			if matcher == nil {
				matcher = label.New(g.labels, s.Map, s.Disk)
			}

			all = append(all, labelFindings(s, matcher)...)
			// The script has commands that may not run, so follow it again; see [shell.Call.Cautious].
			if s.Branched {
				cautious := g.followInNewShell(variant, true)
				all = append(all, labelFindings(cautious, matcher)...)
			}
		}
	}

	if call.meter.IsSpent() {
		all = append(all, shell.Unfollowed(call.Tool, tooMuchWork))
	}

	// Whatever the disk could not look at may be a link to a secret, or a script that does harm.
	if err := call.disk.Missed(); err != nil {
		all = append(all, shell.Unfollowed("", err.Error()))
	}

	found = dropRedundantGuesses(addDeclaredEffects(call, g.markUndeclared(call, g.deduplicate(all)), matcher))
	slices.SortStableFunc(found, func(a, b Finding) int { return effect.BySeverity(a.Effect, b.Effect) })
	return found
}

// deduplicate keeps the first finding of each effect and formats its part for display. The result is unplaced if any of
// its duplicates is.
func (g *Guard) deduplicate(all []shell.Finding) (out []Finding) {
	for _, f := range all {
		if g.effectsOnly {
			f.Part = ""
		}

		at := slices.IndexFunc(out, func(o Finding) bool { return o.Effect == f.Effect })
		if at < 0 {
			out = append(out, Finding{Effect: f.Effect, Part: excerpt(f.Part), Advice: f.Advice, unplaced: f.Unplaced})
		} else if f.Unplaced {
			out[at].unplaced = true
		}
	}

	return out
}

// dropRedundantGuesses removes each guess whose effect is also among the certain findings.
func dropRedundantGuesses(found []Finding) []Finding {
	certain := map[effect.Effect]int{}
	for i, f := range found {
		if !f.IsGuess() {
			certain[f.Effect] = i
		}
	}

	// An unplaced guess stays, unless the certain finding is unplaced too.
	all := slices.Clone(found)
	return slices.DeleteFunc(found, func(f Finding) bool {
		plain := f.Effect
		plain.Labels = plain.Labels.Without(effect.Guessed)
		at, isCertain := certain[plain]
		return f.IsGuess() && isCertain && (all[at].unplaced || !f.unplaced)
	})
}

// Visit calls f with each directory in which a command of the call runs, and with each path that the call may name. A
// path need not exist. It returns the effects that may happen outside the project, in places that f has not seen.
func (g *Guard) Visit(c Call, f func(path string, runs bool)) (unplaced []effect.Effect) {
	visiting := *g
	visiting.visit = f
	for _, finding := range visiting.Examine(c) {
		if finding.unplaced {
			unplaced = append(unplaced, finding.Effect)
		}
	}
	return unplaced
}

// followInNewShell follows one interpretation of a call in a new shell and returns that shell with its findings. For
// cautious, see [shell.Call.Cautious].
func (g *Guard) followInNewShell(call Call, cautious bool) *shell.Shell {
	home := paths.Unix(call.Home)
	project := paths.Unix(call.Project)
	dir := paths.Unix(call.Dir)
	files := call.disk.Fresh()

	for _, p := range []*string{&home, &project, &dir} { // the home itself may be a link
		if target, ok := files.Resolve(*p + "/."); ok {
			*p = target
		}
	}

	// Register bizra's own directories, both as named and with links resolved. The disk must not open the database,
	// because closing a file would release this process's SQLite locks.
	places := paths.New(home, project)
	own := cmp.Or(paths.Unix(call.Own), home+"/.bizra")
	files.Avoid(own+"/calls.db", own+"/calls.db-shm")
	places.AddOwn(own)
	if target, ok := files.Resolve(own + "/."); ok {
		places.AddOwn(target)
	}

	dev := home + "/.bizra-dev"
	places.AddDev(dev)
	if target, ok := files.Resolve(dev + "/."); ok {
		places.AddDev(target)
	}

	s := shell.New(places, dir, programs.Run, files)
	s.Cautious = cautious
	s.OnWindows = paths.HasDrive(call.Project)
	s.Granted = call.Granted
	s.Visit = g.visit
	s.Meter = call.meter
	s.Started = g.started
	s.FalseAlarm = call.FalseAlarm
	s.Limit(func() {
		s.Isolate(func() { followTool(s, call.Tool, call.Input, call.Declared) })
		if call.Declared != nil {
			s.Isolate(func() { followDeclared(s, call) })
		}

		s.Exit()
	})

	call.Budget.charge(s)
	traceAddresses(s)
	if s.Panicked {
		// It comes first, so that it is shown even if the call has other unknown code.
		s.Findings = slices.Insert(s.Findings, 0, shell.Finding{Effect: unknownCode, Part: panickedPart})
	}
	return s
}

// excerpt formats a piece of a call for display: a single line of at most partBytesMax bytes, with credentials
// masked.
func excerpt(text string) string {
	if text == "" {
		return ""
	}

	// This is long enough to contain every credential that begins within the limit.
	text = text[:min(len(text), 10*partBytesMax)]
	text = secret.Mask(strings.Join(strings.Fields(mark.Readable(text)), " "))
	if len(text) > partBytesMax {
		text = strings.ToValidUTF8(text[:partBytesMax-3], "") + "…"
	}
	return text
}

// Effects converts findings to the form that a proof needs: sorted, distinct, and at most [effect.Max]. If there are
// more, "run unknown code" replaces the last ones.
func Effects(findings []Finding) []effect.Effect {
	all := make([]effect.Effect, 0, len(findings))
	for _, f := range findings {
		if !slices.Contains(all, f.Effect) {
			all = append(all, f.Effect)
		}
	}

	if len(all) > effect.Max {
		all = mergeLabels(all)
	}
	if len(all) > effect.Max {
		all = append(all[:effect.Max-1], unknownCode)
	}
	return effect.Normalize(all)
}
