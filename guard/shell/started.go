package shell

import "github.com/bizra/bizra/guard/mark"

// Started collects the programs and the connections that a call starts. A nil Started collects nothing.
type Started struct {
	UnseenStatements bool // a database client runs statements that the call does not contain

	Names      []string
	Incomplete bool // the call may start others, whose names the guard could not find out

	Destinations []string // addresses that get data or are changed
	Links        []string // addresses that are read
	Remotes      []string // addresses of git repositories, which may be among both
}

// NoteDestinations notes addresses that get data, even if that is too ordinary to report.
func (c *Call) NoteDestinations(addresses ...string) {
	if c.Started != nil {
		c.Started.Destinations = append(c.Started.Destinations, addresses...)
	}
}

// NoteRemotes notes the addresses of git repositories.
func (c *Call) NoteRemotes(addresses []string) {
	if c.Started != nil {
		c.Started.Remotes = append(c.Started.Remotes, addresses...)
	}
}

// LoseTrack notes that the call runs commands that the guard cannot read.
func (c *Call) LoseTrack() {
	if c.Started != nil {
		c.Started.Incomplete = true
	}
}

// NoteProgram notes the names of the current command's program.
func (s *Shell) NoteProgram(names ...string) {
	if s.Started != nil && s.depth != s.likeDepth {
		s.Started.Names = append(s.Started.Names, names...)
	}
}

// NoteRunText notes that a text is run as code. An unknown part of it could start any program.
func (c *Call) NoteRunText(text string) {
	if c.Started != nil && mark.Has(text) {
		c.LoseTrack()
	}
}

// FollowAs follows a command that has the effects of a tool, as curl has those of WebFetch. Its program is not started.
func (s *Shell) FollowAs(words ...string) string {
	outer := s.likeDepth
	defer func() { s.likeDepth = outer }()

	s.likeDepth = s.depth + 1
	return s.Command(words, "")
}
