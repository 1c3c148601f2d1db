package injection

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/protocol/pattern"
)

// These are below the directory of the waiting calls, which the guard lets no agent read.
const (
	dirWaiting  = "waiting"
	dirHeld     = dirWaiting + "/excerpts"
	dirReported = dirWaiting + "/reported"
	fileOwn     = dirReported + "/passages" // that the reported excerpts share
)

const (
	// ExcerptTTL is how long a held call can be reported.
	ExcerptTTL = 24 * time.Hour
	// ExcerptsMax limits the excerpts of held calls, and also the reported ones. The oldest one makes room.
	ExcerptsMax = 256
)

// ErrNoExcerpt indicates a call that cannot be reported.
var ErrNoExcerpt = errors.New("no reportable text on this machine")

// Excerpt is the outside text around a target of a held call. Never show its Text to an agent.
type Excerpt struct {
	ID           string    `json:"id"` // under which the call waits, or else its id in the log
	At           time.Time `json:"at"` // when it was held, or reported
	Command      string    `json:"command"`
	Conversation string    `json:"conversation"` // a keyed digest
	Text         string    `json:"text"`
}

// Excerpts has the excerpts of a home. Several processes may use them at once.
type Excerpts struct{ settings *settings.Settings }

// ExcerptsOf returns the excerpts of a home.
func ExcerptsOf(home *homedir.Home) Excerpts { return Excerpts{settings: home.Settings} }

// Keep stores the excerpt of a held call. It replaces one with the same id.
func (e Excerpts) Keep(excerpt *Excerpt) error {
	_ = os.Mkdir(e.settings.Path(dirWaiting), homefile.DirMode) // it may exist; the write reports other faults
	if len(e.settings.Glob(dirHeld, "*.json")) >= ExcerptsMax {
		e.prune(dirHeld, ExcerptTTL, ExcerptsMax-1)
	}
	return homefile.WriteJSON(e.path(dirHeld, excerpt.ID), excerpt, false)
}

// Excerpt returns the excerpt of a held call. The error matches [ErrNoExcerpt].
func (e Excerpts) Excerpt(id string) (*Excerpt, error) {
	excerpt := readExcerpt(e.path(dirHeld, id), ExcerptTTL)
	if excerpt == nil || excerpt.ID != id {
		return nil, fmt.Errorf("%w for call %.70q", ErrNoExcerpt, id)
	}
	return excerpt, nil
}

// ListHeld returns the excerpts that can be reported, oldest first.
func (e Excerpts) ListHeld() []*Excerpt { return e.readAll(dirHeld, ExcerptTTL) }

// MarkReported notes that a person has reported an excerpt. It returns the passages that the reports of this machine
// now share. From then on, a [matcher] knows them. It is safe to repeat.
func (e Excerpts) MarkReported(excerpt *Excerpt) ([]pattern.Known, error) {
	sent := *excerpt
	sent.At = time.Now()
	e.prune(dirReported, pattern.Lifetime, ExcerptsMax-1)
	if err := homefile.WriteJSON(e.path(dirReported, sent.Conversation+sent.Text), &sent, true); err != nil {
		return nil, err
	}

	var reports []pattern.Report
	for _, each := range e.readAll(dirReported, pattern.Lifetime) {
		report := pattern.Report{Session: each.Conversation, Text: each.Text, TimeMillis: each.At.UnixMilli()}
		reports = append(reports, report)
	}

	const ownersMin = 1 // a person needs nobody's agreement on their own machine
	var own []pattern.Known
	for _, passage := range pattern.Find(reports, ownersMin, sent.At.UnixMilli()) {
		own = append(own, passage.Known(sent.At.UnixMilli()))
	}
	return own, homefile.WriteJSON(e.settings.Path(fileOwn), own, true)
}

// OwnPassages returns the passages that the reports of this machine share, and that still cause questions.
func (e Excerpts) OwnPassages() []pattern.Known {
	var own []pattern.Known
	if found, _ := homefile.ReadIfWhole(e.settings.Path(fileOwn), &own); !found {
		return nil // a Matcher ignores a damaged file too
	}

	now := time.Now().UnixMilli()
	return slices.DeleteFunc(own, func(passage pattern.Known) bool { return passage.UntilMillis <= now })
}

// IsReported reports whether a person has reported an excerpt.
func (e Excerpts) IsReported(excerpt *Excerpt) bool {
	return !homefile.IsMissing(e.path(dirReported, excerpt.Conversation+excerpt.Text))
}

// ForgetExpired deletes old excerpts. It ignores errors.
func (e Excerpts) ForgetExpired() {
	e.prune(dirHeld, ExcerptTTL, ExcerptsMax)
	e.prune(dirReported, pattern.Lifetime, ExcerptsMax)
}

// Forget deletes the excerpts with some IDs.
func (e Excerpts) Forget(ids map[string]bool) (err error) {
	for _, path := range slices.Concat(e.settings.Glob(dirHeld, "*.json"), e.settings.Glob(dirReported, "*.json")) {
		var excerpt Excerpt
		if found, _ := homefile.ReadIfWhole(path, &excerpt); found && ids[excerpt.ID] {
			err = errors.Join(err, os.Remove(path))
		}
	}
	return err
}

func (e Excerpts) path(dir, name string) string {
	return e.settings.Path(dir, homefile.KeyOf(name)+".json")
}

func (e Excerpts) readAll(dir string, ageMax time.Duration) []*Excerpt {
	all := []*Excerpt{}
	for _, path := range e.settings.Glob(dir, "*.json") {
		if excerpt := readExcerpt(path, ageMax); excerpt != nil {
			all = append(all, excerpt)
		}
	}

	slices.SortFunc(all, func(a, b *Excerpt) int { return a.At.Compare(b.At) })
	return all
}

// prune deletes the damaged and the expired excerpts of a directory, and all but the latest keep.
func (e Excerpts) prune(dir string, ageMax time.Duration, keep int) {
	paths := e.settings.Glob(dir, "*.json")
	times := map[string]time.Time{}
	for _, path := range paths {
		if excerpt := readExcerpt(path, ageMax); excerpt != nil {
			times[path] = excerpt.At
		}
	}

	slices.SortFunc(paths, func(a, b string) int { return times[b].Compare(times[a]) })
	for _, path := range paths[min(len(times), keep):] {
		_ = os.Remove(path) // the next one tries again
	}
}

// readExcerpt returns nil if a file is missing, damaged or expired.
func readExcerpt(path string, ageMax time.Duration) *Excerpt {
	excerpt := &Excerpt{}
	found, err := homefile.ReadIfWhole(path, excerpt)
	fits := excerpt.Text != "" && len(excerpt.Text) <= pattern.ReportBytesMax
	if !found || err != nil || !fits || time.Since(excerpt.At).Abs() > ageMax {
		return nil
	}
	return excerpt
}
