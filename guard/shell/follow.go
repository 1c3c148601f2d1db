package shell

import "fmt"

const (
	nestedStepsMax = 5 * stepsMax // of all scripts on the disk; beyond it, those that other scripts start are not followed
	scriptsMax     = 30           // long scripts that the call itself may start
)

// Follow follows code of the project with these arguments. If the call wrote the file, its code counts as part of the
// call.
//
// Code on the disk is followed in a [Shell.Quiet] shell and has limits of its own, so the commands after it are still
// followed. Running committed code is ordinary work, even if it reaches a limit. In other code, an agent may have put
// harm beyond the limit, so that is reported. Code that starts itself in the same state is followed once.
func (s *Shell) Follow(file string, args []string, follow func(*Shell) string) (out string) {
	t := s.Sub()
	file = s.Real(file)
	_, written := s.Files[file]
	running := fmt.Sprint("running ", file, args, s.Dir, s.vars)
	before := s.skipped
	tooLong := false
	switch {
	case s.exhausted, !written && s.Past[running]:
		return ""
	case written:
		t.Quiet = false
		out = follow(t)
		tooLong = s.exhausted && s.nested > 0 // otherwise exhaust has reported it
	case s.nested > 0 && s.nestedSteps > nestedStepsMax:
		s.skipped++
	default:
		steps := s.steps
		work := s.work
		s.steps, s.work, t.Quiet, s.Past[running] = 0, 0, true, true
		s.nested++
		out = follow(t)
		s.nested--
		used := max(s.steps, s.work/(workBytesMax/stepsMax))
		s.nestedSteps += used
		tooLong = s.exhausted
		s.steps, s.work, s.exhausted, s.Past[running] = steps+used/scriptsMax, work, false, false
	}

	deepCall := s.nested == 0 && s.depth > depthMax/2 // the call itself has used up the depth
	if (tooLong || s.skipped > before) && (written || deepCall || !s.Disk.Committed(s.Project(), []string{file}, true)) {
		s.unfollowed()
	}
	return out
}
