package guard

import (
	"slices"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard/internal/label"
	"github.com/bizra/bizra/guard/shell"
)

// labelFindings returns a shell's findings with their labels, followed by those of its touches that get a label.
func labelFindings(sh *shell.Shell, matcher *label.Matcher) []shell.Finding {
	findings := sh.Findings
	// reported has the labels of the certain findings, by verb, noun and place.
	reported := map[effect.Effect]effect.Labels{}
	for i := range findings {
		sh.Spend(0) // even an empty charge counts one step toward the work limit
		f := &findings[i]
		f.Labels = labelsOf(f, matcher)
		if f.Guess {
			f.Labels = f.Labels.Union(effect.Guessed)
			continue
		}

		plain := effect.Effect{Does: f.Does, What: f.What, Where: f.Where}
		reported[plain] = reported[plain].Union(f.Labels)
	}

	for _, touch := range sh.Touches {
		sh.Spend(0)
		labels := labelsOf(&touch, matcher)
		if labels == "" {
			continue
		}

		// A touch says nothing new if findings of the same kind have its labels.
		touch.Effect = sh.PlacedEffect(touch)
		if known := reported[touch.Effect]; known.Union(labels) != known || touch.Unplaced {
			touch.Labels = labels
			if touch.Guess {
				touch.Labels = labels.Union(effect.Guessed)
			}
			findings = append(findings, touch)
		}
	}
	return append(findings, guessUnsearchedLabels(sh, matcher)...)
}

// guessUnsearchedLabels returns a guess with every label for each directory that was too large to search for labeled
// files.
func guessUnsearchedLabels(s *shell.Shell, matcher *label.Matcher) (guesses []shell.Finding) {
	for _, f := range slices.Concat(s.Findings, s.Touches) {
		if slices.ContainsFunc(f.Files, matcher.IsUnsearched) {
			f.Effect = s.PlacedEffect(f)
			f.Labels = matcher.All().Union(effect.Guessed)
			f.Advice = "The directory is too large to search for labeled files."
			guesses = append(guesses, f)
		}
	}
	return guesses
}

// labelsOf returns the labels whose patterns match a finding's files, addresses, branches or other targets. The subject
// is matched only if the finding names no files.
func labelsOf(f *shell.Finding, matcher *label.Matcher) (labels effect.Labels) {
	if len(f.Files) == 0 {
		labels = matcher.Text(f.Subject)
	}

	for _, text := range f.Targets {
		labels = labels.Union(matcher.Text(text))
	}

	for _, file := range f.Files {
		labels = labels.Union(matcher.File(file))
	}

	for _, address := range f.Addresses {
		labels = labels.Union(matcher.Address(address))
	}

	for _, branch := range f.Branches {
		labels = labels.Union(matcher.Branch(branch))
	}
	return labels
}

// mergeLabels joins effects that differ only in their labels, so that many labels push no effect out of a proof. This
// changes no decision. An effect without labels stays apart, so that the record shows it. So does a guess.
func mergeLabels(effects []effect.Effect) (merged []effect.Effect) {
	for _, e := range effects {
		at := slices.IndexFunc(merged, func(other effect.Effect) bool {
			bothLabeled := other.Labels != "" && e.Labels != "" && other.IsGuess() == e.IsGuess()
			other.Labels = e.Labels
			return bothLabeled && other == e
		})

		if at < 0 {
			merged = append(merged, e)
		} else {
			merged[at].Labels = merged[at].Labels.Union(e.Labels)
		}
	}
	return merged
}
