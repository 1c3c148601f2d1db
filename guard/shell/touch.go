package shell

import (
	"cmp"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard/internal/label"
	"github.com/bizra/bizra/guard/paths"
)

// Most of what a call does is too ordinary to report, such as a download or a new temporary file. But a user's rule may
// be about exactly that host or file. So the shell also keeps touches: findings that count only if they get a label.

// Limits of the touches of one call. Beyond them, the call counts as code that the guard did not follow.
const (
	touchesMax    = 20_000
	touchBytesMax = 4 << 20 // of their paths
)

// Touch adds a finding that counts only if it gets a label.
func (s *Shell) Touch(f Finding) {
	if len(s.Touches) >= touchesMax {
		s.exhaust()
		return
	}

	s.SpendOn(f.Subject)
	s.SpendOn(f.Addresses...)
	s.SpendOn(f.Branches...)

	f.Part = cmp.Or(f.Part, s.part)
	f.Unplaced = s.Unplaced
	f.Guess = s.guessing
	s.Touches = append(s.Touches, f)
}

// TouchFile records that the command reads, writes, deletes or sends a file. tree includes the content of a directory.
func (s *Shell) TouchFile(does effect.Verb, name string, tree bool) {
	s.touchFile(name, label.File{Does: does, Tree: tree})
}

// TouchOperand is like [Shell.TouchFile] for a word that may not be the name of a file.
func (s *Shell) TouchOperand(does effect.Verb, word string) {
	s.touchFile(word, label.File{Does: does, Guess: true})
}

func (s *Shell) touchFile(name string, file label.File) {
	if name == "" || name == "-" {
		return
	}

	s.touchBytes += len(s.Dir) + len(name)
	if s.touchBytes > touchBytesMax {
		s.exhaust()
		return
	}

	// Classifying a path is slow, so [Shell.PlacedEffect] does it only for the touches that get a label.
	s.Touch(Finding{
		Effect: effect.Effect{Does: file.Does, What: effect.Files},
		Part:   cmp.Or(s.part, name),
		Files:  s.spellings(name, file),
	})
}

// TouchHost records that the command connects to an address.
func (s *Shell) TouchHost(address string) {
	s.Touch(Finding{
		Effect:    effect.Effect{Does: effect.Read, What: effect.Service, Where: effect.Remote},
		Addresses: []string{address},
	})
}

// AddAddresses adds addresses to the findings from the index before on that may happen on another machine.
func (s *Shell) AddAddresses(before int, addresses []string) {
	if (len(s.Findings)-before)*len(addresses) > touchesMax {
		s.exhaust()
		return
	}

	for i := before; i < len(s.Findings); i++ {
		s.SpendOn(addresses...)
		finding := &s.Findings[i]
		switch {
		case finding.Where != effect.Remote && finding.Where != effect.UnknownPlace:
		case len(finding.Addresses) == 0:
			finding.Addresses = addresses
		default:
			finding.Addresses = slices.Concat(finding.Addresses, addresses)
		}
	}
}

// PlacedEffect returns the effect of a touch with its place.
func (s *Shell) PlacedEffect(touch Finding) effect.Effect {
	e := touch.Effect
	if e.Where != "" {
		return e
	}

	file := touch.Files[len(touch.Files)-1]
	e.Where = s.Map.At(s.Real(file.Path)).Where
	switch {
	case file.Remote, e.Does == effect.Send:
		e.Where = effect.Remote
	case e.Does == effect.Write && (e.Where == effect.InHome || e.Where == effect.InSystem):
		// It counts like other files that programs keep there. A harmful write has a finding of its own.
		e.Where = effect.InCache
	}
	return e
}

// ReportFile adds an effect on a file. tree includes the content of a directory.
func (s *Shell) ReportFile(e effect.Effect, name string, tree bool) {
	isOutside := e.Where == effect.InHome || e.Where == effect.InSystem
	if e.Does == effect.Write && e.What == effect.Files && isOutside && s.isGranted(name) {
		e.Where = effect.InProject
	}

	before := len(s.Findings)
	s.Report(e, s.Real(name))
	if len(s.Findings) > before {
		s.Findings[before].Files = s.spellings(name, label.File{Does: e.Does, Tree: tree})
	}
}

// RecordSearch records that a name stands for all paths that a pattern matches, as the output of find does.
func (s *Shell) RecordSearch(name, pattern string) {
	name = s.Abs(name, s.Dir)
	pattern = s.Abs(pattern, s.Dir)

	switch known := s.searches[name]; {
	case slices.Contains(known, pattern):
	case len(known) < matchesMax:
		s.searches[name] = append(known, pattern)
	default:
		known[0] = s.Project() + "/**" // too many to keep, so it may be any file
	}
}

// spellings returns the paths that a name stands for. It resolves what only the shell knows, and leaves the disk to
// package label.
func (s *Shell) spellings(name string, file label.File) (files []label.File) {
	file.Remote = s.Remote
	add := func(p string) {
		s.Spend(len(p))
		file.Path = p
		files = append(files, file)
	}

	abs := s.Abs(name, s.Dir)
	for _, pattern := range s.searches[abs] {
		add(pattern)
	}
	add(abs)

	// The path abs is clean, but link/.. is the directory above the link's target, and link/ is the target.
	if before, after, found := strings.Cut("./"+name+"/", "/../"); found {
		add(s.Abs(strings.TrimPrefix(before, "./"), s.Dir) + "/../" + after)
	}
	if strings.HasSuffix(name, "/") {
		add(abs + "/.")
	}

	if linked := s.resolveLinks(abs); linked != abs {
		add(linked)
	}
	for _, inside := range slices.Sorted(maps.Keys(s.Mounts)) {
		s.SpendOn(inside, abs)
		outside := s.Mounts[inside]
		if paths.Under(abs, inside) && path.IsAbs(outside) {
			add(outside + strings.TrimPrefix(abs, inside))
		}
	}
	return files
}
