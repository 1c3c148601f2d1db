package shell

import "fmt"

const (
	// nestedStepsMax is for all scripts on the disk. Beyond it, those that other scripts start are not followed.
	nestedStepsMax = 5 * stepsMax
	// scriptsMax is the number of long scripts that the call itself may start.
	scriptsMax = 30
)

// Follow follows code of the project with these arguments. If the call wrote the file, its code counts as part of the
// call.
//
// Code on the disk is followed in a [Shell.Quiet] shell and has limits of its own, so the commands after it are still
// followed. A limit is reported even in committed code, because an agent can commit. Code that starts itself in the
// same state is followed once.
func (s *Shell) Follow(file string, args []string, follow func(*Shell) string) (out string) {
	sub := s.Clone()
	file = s.Real(file)
	_, written := s.Written[file]
	running := fmt.Sprint("running ", file, args, s.Dir, s.vars)
	if s.exhausted || (!written && s.Past[running]) {
		return ""
	}

	switch {
	case written:
		sub.Quiet = false
		out = follow(sub)
	case s.nested > 0 && s.nestedSteps > nestedStepsMax:
		s.ReportUnfollowed("it starts too many scripts")
	default:
		sub.Quiet = true
		s.Past[running] = true
		out = sub.withOwnLimits(follow)
		s.Past[running] = false
	}

	return out
}

// withOwnLimits follows a script with fresh limits. Only a small share of its work counts toward the limits of the
// caller.
func (s *Shell) withOwnLimits(follow func(*Shell) string) (out string) {
	outerSteps := s.steps
	outerWork := s.work
	s.steps = 0
	s.work = 0

	s.nested++
	s.Isolate(func() { out = follow(s) })
	s.nested--

	const bytesPerStep = workBytesMax / stepsMax
	used := max(s.steps, s.work/bytesPerStep)
	s.nestedSteps += used
	s.steps = outerSteps + used/scriptsMax
	s.work = outerWork
	s.exhausted = false
	return out
}
