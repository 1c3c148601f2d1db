package shell

import (
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"

	"mvdan.cc/sh/v3/syntax"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard/mark"
)

// File descriptors.
const (
	stdin  = 0
	stdout = 1
	stderr = 2

	unknownDescriptor = -1      // such as an unknown $fd
	namedDescriptor   = 1 << 30 // all those that {name}>file opens; the guard does not know their numbers
)

// stream is what a file descriptor refers to: a pipe, a file, a here-document or the terminal.
type stream struct {
	input  string   // what a read returns
	output []string // what was written and not yet taken

	// sink receives each write at once, instead of output. It may be nil.
	sink func(s *Shell, text string)

	members []*stream // see [redirection.merge]
}

// newTerminal returns a stream whose output the agent can read.
func newTerminal(input string) *stream { return &stream{input: input, sink: (*Shell).ReportShown} }

// take removes and returns the writes from a position on.
func (st *stream) take(from int) string {
	text := strings.Join(st.output[from:], "")
	st.output = st.output[:from]
	return text
}

func (s *Shell) write(to *stream, text string) {
	s.Spend(len(text))
	switch {
	case text == "":
	case to.sink != nil:
		to.sink(s, text)
	default:
		to.output = append(to.output, text)
	}
}

// intoPipe returns a copy of the shell in which some descriptors write to a new pipe.
func (s *Shell) intoPipe(descriptors ...int) *Shell {
	writer := s.Clone()
	writer.copyDescriptors()

	pipe := &stream{}
	for _, descriptor := range descriptors {
		writer.descriptors[descriptor] = pipe
	}
	return writer
}

// copyDescriptors must precede a change of the descriptors, because the copies of a shell share them.
func (s *Shell) copyDescriptors() {
	s.SpendEach(len(s.descriptors), 4)
	s.descriptors = maps.Clone(s.descriptors)
}

// keepDescriptors follows exec, which makes its redirections permanent. The guard cannot always tell whether an exec
// runs or which shell it affects, so each descriptor keeps its earlier streams too.
func (s *Shell) keepDescriptors() {
	for _, descriptor := range s.redirected {
		s.kept[descriptor] = s.streamsOf(descriptor)
	}
}

// streamsOf returns the streams that a descriptor may refer to.
func (s *Shell) streamsOf(descriptor int) []*stream {
	s.Spend(len(s.kept[descriptor]))

	streams := slices.Clone(s.kept[descriptor])
	if own := s.descriptors[descriptor]; own != nil && !slices.Contains(streams, own) {
		streams = append(streams, own)
	}
	return streams
}

// streamsFrom returns the streams of all descriptors from the first on.
func (s *Shell) streamsFrom(first int) (streams []*stream) {
	all := slices.AppendSeq(slices.Collect(maps.Keys(s.descriptors)), maps.Keys(s.kept))
	s.SpendEach(len(all), 4)
	slices.Sort(all)

	for _, descriptor := range slices.Compact(all) {
		if descriptor >= first {
			streams = append(streams, s.streamsOf(descriptor)...)
		}
	}
	return streams
}

// inputOf returns what a read from one of several streams may return. The input of the last stream comes first.
func (s *Shell) inputOf(streams []*stream) string {
	var inputs []string
	for _, st := range slices.Backward(streams) {
		s.SpendEach(1+len(inputs), len(st.input))
		if st.input != "" && !slices.Contains(inputs, st.input) {
			inputs = append(inputs, st.input)
		}
	}

	input := strings.Join(inputs, "")
	if len(inputs) > 1 && mark.Known(input) != "" { // one text could mask another
		return s.clip(input + incomplete)
	}
	return input
}

// incomplete ends a text that the guard may have assembled wrongly. Running such a text requires approval.
var incomplete = mark.New(mark.Cut, "")

// InputFrom returns what a program reads from a descriptor, such as the 3 of read -u 3. Without a descriptor, it
// returns in, the standard input.
func (s *Shell) InputFrom(descriptor, in string) string {
	number := parseDescriptor(descriptor)
	if descriptor == "" || number == stdin {
		return in
	}

	streams := s.streamsOf(number)
	if len(streams) == 0 {
		streams = append([]*stream{newTerminal(in)}, s.streamsFrom(stdout)...)
	}
	return s.inputOf(streams)
}

// eachLine calls follow for each line of the standard input. Each other input advances by a line too, because a loop
// may read from any of them. An input that has ended repeats its last line.
func (s *Shell) eachLine(in string, follow func(line string)) {
	standard := &stream{input: in}
	whole := map[*stream]string{standard: in}
	for _, st := range s.streamsFrom(stdout) {
		if st.input != "" {
			whole[st] = st.input
		}
	}

	defer func() {
		for st, input := range whole {
			st.input = input
		}
	}()

	lines := map[*stream][]string{}
	rounds := 0
	for st, input := range whole {
		s.Spend(len(input))
		lines[st] = strings.Split(strings.TrimSpace(input), "\n")
		rounds = max(rounds, len(lines[st]))
		s.Each = s.Each || hasUnknownLines(input)
	}

	for i := 0; i < rounds && !s.exhausted; i++ {
		s.Spend(len(lines))
		for st, all := range lines {
			st.input = all[min(i, len(all)-1)]
		}
		follow(standard.input)
	}
}

func hasUnknownLines(text string) bool { return mark.Has(text, mark.Unknown, mark.Some, mark.Download) }

// redirection applies the redirections of one statement.
type redirection struct {
	*Shell
	closers []func()
}

// redirect applies redirections from left to right, as Bash does. It returns the command's input. The caller must call
// closeAll after the command, and restore the descriptors.
func (s *Shell) redirect(all []*syntax.Redirect, piped string) (in string, closeAll func()) {
	s.redirected = nil
	if len(all) == 0 {
		return piped, func() {}
	}

	s.copyDescriptors()
	s.descriptors[stdin] = newTerminal(piped)

	r := &redirection{Shell: s}
	for _, redir := range all {
		s.Spend(0)
		r.apply(redir)
	}

	// Commands return their output by way of this stream, so it must collect it.
	if out := s.descriptors[stdout]; out.sink != nil {
		s.descriptors[stdout] = r.merge([]*stream{out})
	}

	return s.descriptors[stdin].input, func() {
		// A stream may write to an earlier one when it is closed.
		for _, closer := range slices.Backward(r.closers) {
			closer()
		}
	}
}

func (r *redirection) apply(redir *syntax.Redirect) {
	descriptor := redirectedDescriptor(redir)

	var target *stream
	switch redir.Op {
	case syntax.Hdoc, syntax.DashHdoc:
		target = newTerminal(r.expandWord(redir.Hdoc))
	case syntax.WordHdoc:
		target = newTerminal(r.expandWord(redir.Word) + "\n")
	case syntax.DplIn, syntax.DplOut:
		target = r.duplicateOrOpen(redir, descriptor)
	default:
		var targets []*stream
		r.eachElement(func() { targets = append(targets, r.open(r.expandWord(redir.Word), redir.Op, descriptor)) })
		target = r.oneOf(targets)
	}

	r.point(descriptor, target)
	if redir.Op == syntax.RdrAll || redir.Op == syntax.AppAll {
		r.point(stderr, target)
	}

	// Such a descriptor may stay open after the command.
	if descriptor == namedDescriptor {
		r.kept[descriptor] = r.streamsOf(descriptor)
	}
}

func (r *redirection) point(descriptor int, target *stream) {
	r.descriptors[descriptor] = target
	r.redirected = append(r.redirected, descriptor)
}

// redirectedDescriptor returns the descriptor that a redirection changes.
func redirectedDescriptor(redir *syntax.Redirect) int {
	switch {
	case redir.N != nil && strings.HasPrefix(redir.N.Value, "{"):
		return namedDescriptor
	case redir.N != nil:
		return parseDescriptor(redir.N.Value)
	case strings.HasPrefix(redir.Op.String(), "<"):
		return stdin
	default:
		return stdout
	}
}

func parseDescriptor(word string) int {
	number, err := strconv.ParseUint(word, 10, 30)
	if err != nil {
		return unknownDescriptor
	}
	return int(number)
}

// duplicateOrOpen follows >&word and <&word.
func (r *redirection) duplicateOrOpen(redir *syntax.Redirect, descriptor int) *stream {
	word := r.expandWord(redir.Word)
	source := parseDescriptor(strings.TrimSuffix(word, "-"))

	switch {
	case word == "-": // closes the descriptor
		return &stream{}
	case source != unknownDescriptor, word == "", redir.Op == syntax.DplIn:
		return r.duplicate(source)
	case isSocket(word):
		// bash >& /dev/tcp/host/port gives the other machine a shell.
		r.part = word
		r.Report(effect.Effect{Does: effect.Run, What: effect.Code, Where: effect.Remote, Whole: true}, word)
	case mark.Has(word): // a descriptor or a file
		r.TouchFile(effect.Write, word, false)
		return r.duplicate(unknownDescriptor)
	}

	// >&file is &>file.
	r.point(stderr, r.open(word, syntax.RdrAll, descriptor))
	return r.descriptors[stderr]
}

// duplicate returns the stream of a descriptor. One that the guard does not know may be a copy of any other.
func (r *redirection) duplicate(source int) *stream {
	streams := r.streamsOf(source)
	if len(streams) == 0 {
		streams = r.streamsFrom(stdin)
	}
	return r.oneOf(streams)
}

// oneOf returns a stream for a descriptor that may refer to any of several.
func (r *redirection) oneOf(streams []*stream) *stream {
	if len(streams) == 1 {
		return streams[0]
	}
	return r.merge(streams)
}

// merge returns a stream that reads from all of several streams, and writes to all of them when it is closed.
func (r *redirection) merge(streams []*stream) *stream {
	merged := &stream{input: r.inputOf(streams)}
	for _, st := range streams {
		merged.add(r.Shell, st)
	}

	r.closers = append(r.closers, func() {
		merged.sink = func(s *Shell, text string) {
			for _, st := range merged.members {
				s.write(st, text)
			}
		}
		r.write(merged, r.clip(merged.take(0)))
	})
	return merged
}

// add makes a stream a member. Members are distinct and not merged themselves, or writes would multiply.
func (st *stream) add(s *Shell, member *stream) {
	s.Spend(len(st.members))
	for _, inner := range member.members {
		st.add(s, inner)
	}
	if member.members == nil && !slices.Contains(st.members, member) {
		st.members = append(st.members, member)
	}
}

// open returns the stream of a file. The file gets its new content when the stream is closed.
func (r *redirection) open(name string, op syntax.RedirOperator, descriptor int) *stream {
	if source, ok := descriptorOf(r.resolveLinks(r.Abs(name, r.Dir))); ok {
		if op == syntax.RdrIn {
			return r.duplicate(source)
		}

		// The guard discards the output of some commands that programs start, so secrets count as shown in any case.
		return r.merge(append(r.streamsOf(source), newTerminal("")))
	}

	opened := &file{name: name, dir: r.Dir, op: op, descriptor: descriptor, version: r.versions[r.Real(name)]}
	if opened.isInput() {
		opened.input = r.Read(name)
	}

	r.closers = append(r.closers, func() { r.closeFile(opened) })
	return &opened.stream
}

// file is a file that a redirection has opened.
type file struct {
	stream
	name, dir  string
	op         syntax.RedirOperator
	descriptor int
	version    int // see [Call.versions]
}

func (f *file) isInput() bool { return f.op == syntax.RdrIn || f.op == syntax.RdrInOut }

// closeFile stores what a statement wrote to a file.
func (s *Shell) closeFile(f *file) {
	name := f.name
	if s.Dir != f.dir { // the command has changed the directory
		name = s.Abs(name, f.dir)
	}

	// The file stays open if the command is exec.
	text := f.take(0)
	f.sink = func(s *Shell, text string) { s.Append(s.Abs(name, f.dir), text) }

	appends := f.op == syntax.AppOut || f.op == syntax.AppAll
	switch {
	case text == "" && f.op == syntax.RdrIn:
	case text == "" && f.descriptor == stderr && !appends && s.Map.At(s.Real(name)).What != effect.Files:
		s.Write(name, mark.New(mark.Unknown, "")) // error messages replace the content
	case text == "" && (f.isInput() || f.descriptor == stderr):
		s.TouchFile(effect.Write, name, false)
	case appends, f.isInput(): // a socket accepts writes even after <
		s.Append(name, text)
	default:
		s.replaceContent(name, text, f.version)
	}
}

// replaceContent writes the output of >name. version is that of the file when it was opened.
func (s *Shell) replaceContent(name, text string, version int) {
	path := s.Real(name)
	other := s.Written[path]
	hadOtherWriter := s.versions[path] != version && path != "/dev/null"

	s.Write(name, text)

	// Each writer has its own offset, so they may have overwritten each other.
	if hadOtherWriter {
		s.Written[path] = s.clip(text + other + incomplete)
	}
}

var descriptorPath = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^/(?:dev|proc/self|proc/thread-self)/fd/(\d+)$`)
})

// descriptorOf returns the descriptor that a clean, absolute path such as /dev/stdin or /dev/fd/3 refers to.
func descriptorOf(path string) (descriptor int, ok bool) {
	if descriptor = slices.Index([]string{"/dev/stdin", "/dev/stdout", "/dev/stderr"}, path); descriptor >= 0 {
		return descriptor, true
	}
	if !strings.Contains(path, "/fd/") {
		return 0, false
	}

	groups := descriptorPath().FindStringSubmatch(path)
	if groups == nil {
		return 0, false
	}
	return parseDescriptor(groups[1]), true
}

// exposeInput stores the input of a descriptor in [Call.Written], for a program that opens it by name. It returns the
// path.
func (s *Shell) exposeInput(descriptor int) (path string) {
	path = "/dev/fd/" + strconv.Itoa(descriptor)
	if descriptor == stdin {
		s.Written[path] = s.input
	} else {
		s.Written[path] = s.inputOf(s.streamsOf(descriptor))
	}
	return path
}

// substitute returns the output of the commands in a substitution.
func (s *Shell) substitute(list []*syntax.Stmt) string {
	// $(cat) reads what is left of the standard input. That may be its secrets and downloads, or nothing, which the
	// cautious pass checks.
	in := ""
	if lastProgram(list) == "cat" && !s.Cautious {
		s.Spend(len(s.input))
		in = taintMarks(s.input)
		s.Branched = s.Branched || in != ""
	}

	before := len(s.kept[stdout])
	out := s.intoPipe(stdout).followStmts(list, in)

	// After exec >file, the substitution may be empty too.
	if len(s.kept[stdout]) > before {
		s.Branched = true
		if s.Cautious {
			return ""
		}
	}
	return out
}

// substituteProcess follows <(command) or >(command), and returns the name of its file.
func (s *Shell) substituteProcess(process *syntax.ProcSubst) (name string) {
	// Bash uses a descriptor number here. The letter prevents a collision with the descriptors of the script.
	name = "/dev/fd/p" + strconv.Itoa(len(s.Written))
	s.Written[name] = s.substitute(process.Stmts)

	if process.Op == syntax.CmdOut {
		reader := s.Clone()
		reader.copyDescriptors() // the redirections of this statement may still change them
		s.processes[name] = func(text string) {
			s.write(reader.descriptors[stdout], reader.followStmts(process.Stmts, text))
		}
	}
	return name
}

// forward passes on a text that a program writes to the name of a descriptor or of a process substitution.
func (s *Shell) forward(name, text string) {
	if process, ok := s.processes[name]; ok {
		process(text)
	}

	// A link can lead from the descriptor's file back to the descriptor, so this counts as a step.
	if descriptor, ok := descriptorOf(name); ok && s.step() {
		for _, st := range s.streamsOf(descriptor) {
			s.write(st, text)
		}
	}
}
