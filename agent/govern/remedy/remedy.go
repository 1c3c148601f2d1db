// Package remedy finds what helped against setup errors: an unknown program, option or module, or a pattern that
// matched no file.
//
// A remedy is a similar command that worked soon after the error, with no edit in between. It has only the few words
// that differ, and nothing of an output. A remedy that skips a check or needs privileges is never kept. The package
// does no I/O.
package remedy

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
)

const (
	callsMax        = 5 // from an error to its remedy
	sessionsMin     = 2 // that must find a remedy before it becomes a note
	sessionsMax     = 20
	remediesMax     = 32 // of a project
	failuresMax     = 8  // that wait for a remedy
	commandBytesMax = 8 << 10
	outputBytesMax  = 2 << 10 // at each end of an output
)

// Remedy is a form of a command that failed, and one that worked.
type Remedy struct {
	ID       string   `json:"id"`
	Failed   string   `json:"failed"`
	Worked   string   `json:"worked"`
	Sessions []string `json:"sessions"` // that found it
	Agent    string   `json:"agent"`    // that found it last
	Date     string   `json:"date"`
	Dropped  bool     `json:"dropped,omitempty"` // by the person; it stays so that it is not found again
}

func (r Remedy) String() string {
	return fmt.Sprintf("`%s` failed here in %d sessions; `%s` worked", r.Failed, len(r.Sessions), r.Worked) //nolint:gocritic // Markdown, not Go
}

// Book holds the remedies of one project, and the failures that wait for one.
type Book struct {
	Remedies []Remedy  `json:"remedies,omitempty"` // the newest first
	Failures []failure `json:"failures,omitempty"`
}

// Notes returns the remedies that enough sessions have found, the newest first.
func (b *Book) Notes() []Remedy {
	return slices.DeleteFunc(append([]Remedy{}, b.Remedies...), func(r Remedy) bool {
		return r.Dropped || len(r.Sessions) < sessionsMin || !showable(r.Failed) || !showable(r.Worked)
	})
}

// Call is a tool call with its result.
type Call struct {
	Session, Subagent, Agent, Date string

	Command       string // "" if the tool is not a shell
	Output        []byte // as JSON
	Failed, Edits bool
	Allowed       func() bool // whether the guard allows the call without a question
}

// errorText returns both ends of the output as lines, if they may have a setup error.
func (c *Call) errorText() string {
	out := c.Output
	if len(out) > 2*outputBytesMax {
		out = slices.Concat(out[:outputBytesMax], []byte("\n"), out[len(out)-outputBytesMax:])
	}
	if c.Command == "" || kindOf(strings.ToLower(string(out))) == "" {
		return ""
	}

	// The output is JSON that may be cut. Each of its strings becomes lines.
	asLines := strings.NewReplacer(`\\`, `\`, `\"`, `'`, `\n`, "\n", `\r`, "\n", `\u0026`, "&", `"`, "\n")
	return asLines.Replace(string(out))
}

// Add learns from a call, and reports whether the book has changed.
func (b *Book) Add(call *Call) (changed bool) {
	// Most calls have no setup error, and most books are empty. Then the command need not be parsed.
	errorText := call.errorText()
	matters := errorText != "" || len(b.Remedies)+len(b.Failures) > 0
	var commands []simple
	if matters && len(call.Command) <= commandBytesMax {
		commands = parse(call.Command)
	}

	// With "||", it is not known which part worked.
	failed := blame(commands, errorText)
	var worked []simple
	if failed == nil && !call.Failed && !strings.Contains(call.Command, "||") {
		worked = commands
	}

	// An earlier failure of this session waits until it is solved, a file is edited, or too many calls have passed.
	session := call.Session + call.Subagent
	var waiting []failure
	for _, earlier := range b.Failures {
		if earlier.Session == session {
			changed = true
			earlier.Calls++
			solved := b.pair(&earlier, worked, call)
			if solved || call.Edits || earlier.Calls >= callsMax {
				continue
			}
		}
		waiting = append(waiting, earlier)
	}

	if failed != nil && showable(failed.Form) {
		failed.Session = session
		waiting = append(waiting, *failed)
		changed = true
	}
	b.Failures = waiting[max(len(waiting)-failuresMax, 0):]

	// A form that works again needs no remedy.
	before := len(b.Remedies)
	b.Remedies = slices.DeleteFunc(b.Remedies, func(r Remedy) bool { return uses(worked, r.Failed) })
	return changed || len(b.Remedies) != before
}

// uses reports whether one of the commands has a form.
func uses(commands []simple, form string) bool {
	for _, s := range commands {
		for i := range s.words {
			if s.form(i) == form {
				return true
			}
		}
	}
	return false
}

// pair looks for the remedy of a failure among commands that worked, and reports whether the failure is over.
func (b *Book) pair(f *failure, worked []simple, c *Call) bool {
	if uses(worked, f.Form) {
		return true
	}

	for _, s := range worked {
		if form := f.fixedBy(s); form != "" {
			if showable(form) && !bypasses(form, c.Command) && c.Allowed() {
				b.keep(f.Form, form, c)
			}
			return true
		}
	}

	return false
}

func (b *Book) keep(failed, worked string, c *Call) {
	r := Remedy{ID: fmt.Sprintf("%.4x", sha256.Sum256([]byte(failed+"\n"+worked))), Failed: failed, Worked: worked}
	if i := slices.IndexFunc(b.Remedies, func(old Remedy) bool { return old.ID == r.ID }); i >= 0 {
		r = b.Remedies[i]
		b.Remedies = slices.Delete(b.Remedies, i, i+1)
	}

	r.Agent = c.Agent
	r.Date = c.Date
	if len(r.Sessions) < sessionsMax && !slices.Contains(r.Sessions, c.Session) {
		r.Sessions = append(r.Sessions, c.Session)
	}

	b.Remedies = slices.Insert(b.Remedies, 0, r)
	if len(b.Remedies) > remediesMax {
		oldest := remediesMax // but a remedy of one session goes before any note
		for i := 1; i <= remediesMax; i++ {
			if len(b.Remedies[i].Sessions) < sessionsMin {
				oldest = i
			}
		}
		b.Remedies = slices.Delete(b.Remedies, oldest, oldest+1)
	}
}
