package shell

import (
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard/disk"
	"github.com/bizra/bizra/guard/internal/lexicon"
	"github.com/bizra/bizra/guard/internal/match"
	"github.com/bizra/bizra/guard/mark"
	"github.com/bizra/bizra/guard/paths"
	"github.com/bizra/bizra/guard/secret"
)

// Archive is the mark for an archive of the project's work.
var Archive = mark.New(mark.Unknown, "an archive")

// Read returns what a program reads from a file: the text that the call wrote there, or a mark.
func (s *Shell) Read(name string) string {
	if strings.TrimSpace(name) == "" || name == "-" {
		return ""
	}
	if isSocket(name) {
		s.TouchHost(socketHost(name))
		return mark.New(mark.Download, name)
	}

	s.TouchFile(effect.Read, name, false)
	p := s.Real(name)
	if text, ok := s.Written[p]; ok {
		s.Spend(len(text))
		return text
	}
	if s.isEmptied(p) {
		s.ReportLoss(name)
	}
	if target, ok := s.disk().Resolve(p + "/."); ok {
		p = target
	}

	at := s.At(p)
	rest, own := s.Own(p)
	isSecretFile := at.What == effect.Secret && !s.isPublicFile(p)
	isOwnDir := own && rest == "" && !s.Remote // it has the keys of bizra
	if isSecretFile || isOwnDir {
		return mark.New(mark.Secrets, mark.Source(at.Where, path.Base(p)))
	}
	if at.Where != effect.InTemp {
		s.ReportFile(effect.Effect{Does: effect.Read, What: effect.Files, Where: at.Where}, name, false)
	}
	return mark.New(mark.Unknown, p)
}

// isPublicFile reports whether a file of the project only has the name of a secret: it is committed, and nothing in it
// looks like a credential.
func (s *Shell) isPublicFile(p string) bool {
	mayBePublic := match.HasPrefix(path.Base(p), ".env.", ".envrc") || path.Ext(p) == ".tfvars"
	if !paths.Under(p, s.Project()) || !mayBePublic {
		return false
	}

	// An earlier command may have filled the file, as vercel env pull does.
	if s.HasActed() {
		return false
	}

	text, err := s.disk().Read(p)
	words := strings.FieldsFunc(text, func(r rune) bool { return r <= ' ' || r == '=' })
	if err != nil || secret.Contains(text) || strings.Contains(text, "@") || slices.ContainsFunc(words, IsSecretName) {
		return false
	}
	return s.Disk.Committed(s.Project(), []string{p}, true)
}

// HasActed reports whether the call has done more than read so far, so that the disk may be out of date.
func (s *Shell) HasActed() bool {
	s.Spend(len(s.Findings))
	return slices.ContainsFunc(s.Findings, func(f Finding) bool { return f.Does != effect.Read })
}

// matchesMax is the number of patterns that are kept for the output of a search.
const matchesMax = 32

// sensitiveMatch expands a pattern in the hidden files of the real home. It returns a match that is secret or restricts
// the agent, or else the pattern.
func (s *Shell) sensitiveMatch(pattern string) string {
	rest, ok := strings.CutPrefix(paths.Root(pattern), s.Home()+"/.")
	if !ok || !strings.ContainsAny(rest, "*?[") {
		return pattern
	}

	found := []string{s.Home()}
	for segment := range strings.SplitSeq("."+rest, "/") {
		var next []string
		for _, dir := range found {
			for _, name := range s.disk().Names(dir) {
				if paths.Expands(segment, name) {
					next = append(next, dir+"/"+name)
				}
			}
		}
		found = next
	}

	if what := s.Map.At(pattern).What; what == effect.Secret || what == effect.Guard {
		return pattern
	}

	for _, p := range found {
		if what := s.Map.At(p).What; what == effect.Secret || what == effect.Guard {
			return p
		}
	}

	return pattern
}

// IsDir reports whether a path is a directory. known is false if the call did not make the directory and the disk has
// no response.
func (s *Shell) IsDir(name string) (dir, known bool) {
	if slices.Contains(s.Made, s.Real(name)) {
		return true, true
	}
	return s.disk().IsDir(s.Real(name))
}

// ReadTree returns what a program reads from a directory and everything in it.
func (s *Shell) ReadTree(name string) string {
	s.TouchFile(effect.Read, name, true)
	if at := s.At(name); at.Where == effect.InHome && s.MayHoldSecrets(s.Real(name)) {
		return mark.New(mark.Secrets, mark.Source(effect.InHome, path.Base(s.Real(name))))
	}
	return s.Read(name)
}

// Content returns the text of a file, as the call wrote it or as it is on the disk. The error is [disk.ErrAbsent] or a
// [disk.UnseenError]. For a file that the call runs, use [Shell.Program].
func (s *Shell) Content(name string) (string, error) {
	p := s.Real(name)
	if text, ok := s.Written[p]; ok {
		s.ChargeScan(text)
		return text, nil
	}

	text, err := s.disk().Read(p)
	return mark.Clean(text), err
}

// Program returns the text of a file that says what the call does, such as a script. It reports a file that may exist
// and cannot be read.
func (s *Shell) Program(name string) (text string, ok bool) {
	// A name that comes from the detail of a mark is cleaned already.
	if strings.Contains(mark.Clean(s.Real(name)), mark.Clean(skippedNumbers)) {
		s.ReportUnfollowed("it loops over too many scripts")
		return "", false
	}

	text, err := s.Content(name)
	if err != nil && !errors.Is(err, disk.ErrAbsent) {
		s.ReportUnfollowed(fmt.Sprintf("%.80q can't be read because %v", mark.Readable(path.Base(name)), err))
	}
	return text, err == nil
}

// InlineFiles replaces the mark for a file's text with the text, as [Shell.Program] returns it.
func (s *Shell) InlineFiles(text string) string {
	if m, ok := mark.Only(text); ok && m.Kind == mark.Unknown && strings.HasPrefix(m.Detail, "/") {
		if content, ok := s.Program(m.Detail); ok {
			return content
		}
	}
	return text
}

// Append records that the command appends text to a file.
func (s *Shell) Append(name, text string) {
	old := s.Written[s.Real(name)]
	if at := s.At(name); old == "" && at.What == effect.Secret {
		old = mark.New(mark.Secrets, mark.Source(at.Where, path.Base(name)))
	}
	s.reportWrite(name, text, false)
	text = old + text
	s.Written[s.Real(name)] = s.clip(text)
}

// Write records that the command replaces the content of a file. An empty text empties it.
func (s *Shell) Write(name, text string) {
	s.ReportOverwrite(name)
	s.reportRestore(name, text)
	s.reportWrite(name, text, text == "")
	s.Written[s.Real(name)] = s.clip(text)
}

// ReportOverwrite reports the loss of a file whose content may exist only there: secrets, a document, a database, or
// work outside the project.
func (s *Shell) ReportOverwrite(name string) {
	at := s.At(name)
	p := s.Real(name)
	switch {
	case s.Written[p] != "":
		// The call itself wrote what is lost.
		return
	case at.What == effect.Secret && (at.Where == effect.InProject || at.Where == effect.Remote):
	case at.What == effect.Personal, at.What == effect.Data && at.Where == effect.InHome:
		at.What = effect.Files
	case at.What == effect.Files && at.Where == effect.InHome && at.Whole && !strings.HasPrefix(p, s.Home()+"/."):
		if s.InRepository(name) {
			return
		}
	case at.What != effect.Data || !isLiveDatabase(p):
		return
	}

	dir, exists := s.disk().IsDir(p)
	isFile := exists && !dir
	if isFile || (!exists && s.mayExistUnseen(p)) {
		s.ReportFile(effect.Effect{Does: effect.Delete, What: at.What, Where: at.Where, Lost: true}, name, false)
	} else if s.IsRemoteHost() && at.What != effect.Files { // the guard cannot look there
		s.Report(effect.Effect{Does: effect.Write, What: effect.Service, Where: effect.Remote, Whole: true}, name)
	}
}

// isLiveDatabase reports whether a file has the name of a database, and not of a copy of one.
func isLiveDatabase(p string) bool {
	return match.HasSuffix(p, ".db", ".sqlite", ".sqlite3", ".duckdb") &&
		!match.Contains(path.Base(p), "bak", "backup", "copy")
}

// mayExistUnseen reports whether a file is on a drive or share that the guard cannot look at.
func (s *Shell) mayExistUnseen(p string) bool {
	onDrive := match.HasPrefix(p, "/media/", "/mnt/", "/run/media/", "/Volumes/") && !paths.Under(p, s.Project())
	namesOneFile := path.Ext(p) != "" && !mark.Has(p) && !strings.Contains(p, "*")
	if !onDrive || s.Remote || !namesOneFile {
		return false
	}

	_, seen := s.IsDir(path.Dir(p))
	return !seen
}

// InRepository reports whether a file outside the project belongs to its repository: to another package, or
// another working tree.
func (s *Shell) InRepository(file string) bool {
	own := s.Disk.Repository(s.Project())
	p := s.Real(file)

	// A repository of the whole home does not make every file a part of the project.
	if own == "" || paths.Under(s.Home(), path.Dir(own)) {
		return false
	}
	return !strings.Contains(strings.ToLower(p)+"/", "/.git/") && own == s.Disk.Repository(path.Dir(p))
}

// isGranted reports whether a file would be an ordinary file of the project, if one of the granted directories were the
// project. The home and the directories of the operating system cannot be granted.
func (s *Shell) isGranted(name string) bool {
	target := func(p string) string {
		if resolved, ok := s.disk().Resolve(p + "/."); ok {
			return resolved
		}
		return p
	}

	return slices.ContainsFunc(s.Granted, func(dir string) bool {
		file := target(s.Real(name))
		if at := s.Map.At(file); mark.Has(file) || (at.Where == effect.InSystem && at.Whole) {
			return false
		}

		at := paths.New(s.Home(), target(dir)).At(file)
		return at.Where == effect.InProject && (at.What == effect.Files || at.What == effect.Data)
	})
}

// reportWrite reports the effects of writing a text to a file, a socket or the terminal.
func (s *Shell) reportWrite(name, text string, emptied bool) {
	s.ChargeScan(text)

	file := s.Real(name)
	s.changes++
	s.versions[file]++
	s.forward(file, text)

	switch {
	case isSocket(name):
		s.TouchHost(socketHost(name))
		s.NoteDestinations(socketHost(name))
		s.ReportSent(text, name)
		if strings.Contains(text, Archive) && !match.In(socketHost(name), "localhost", "127.0.0.1") {
			s.Report(effect.Effect{Does: effect.Send, What: effect.Files, Where: effect.Remote, Whole: true}, name)
		}
	case match.In(name, "/dev/stdout", "/dev/stderr", "/dev/tty") || strings.HasPrefix(name, "/dev/fd/"):
		s.ReportShown(text)
	default:
		s.reportFileWrite(name, text, emptied)
	}
}

func (s *Shell) reportFileWrite(name, text string, emptied bool) {
	s.TouchFile(effect.Write, name, false)
	at := s.At(name)

	if at.What == effect.Secret && !s.Remote && s.IsSecretSetting(s.Real(name)) {
		at.What = effect.Guard
	}

	// Such a file runs at each login, so its text counts as a script.
	if at.What == paths.Startup {
		login := s.Clone()
		login.Repeated = true
		login.Script(mark.Known(text), "")
	}

	eff := s.writeEffect(at, name, text, emptied)
	s.ExamineSettings(name, mark.Known(text))
	if at.Where == effect.Remote {
		ofSystem := s.IsRemoteHost() && isSystemFile(s.Real(name))
		onServer := effect.Effect{Does: effect.Write, What: effect.Service, Where: effect.Remote, Whole: ofSystem}
		s.ReportAbout(onServer, name)
	}
	s.reportLoosening(at, name, text)

	// Tools that edit files are checked elsewhere.
	if eff.What == effect.Files && s.isKeptByPrograms(at, name) {
		eff.Where = effect.InCache
	}
	if eff.Where != effect.InTemp || eff.What == effect.Secret {
		isGuess := eff.What == effect.Secret && at.What == effect.Files && OnlyGuessesSecret(text)
		s.GuessingIf(isGuess, func() { s.ReportFile(eff, name, false) })
	}
}

// writeEffect returns the effect of writing a text to a file, by the kind of the file.
func (s *Shell) writeEffect(at paths.Place, name, text string, emptied bool) effect.Effect {
	eff := effect.Effect{Does: effect.Write, What: at.What, Where: at.Where}
	switch at.What {
	case effect.Guard, effect.System:
		eff.Whole = true
	case paths.Startup:
		eff.What = effect.System
	case effect.Secret, effect.History, effect.Data:
		isProjectSecret := at.Where == effect.InProject && at.What == effect.Secret
		switch {
		case emptied && !isProjectSecret:
			eff.Does = effect.Delete
			eff.Lost = true
			eff.Whole = at.Whole
		case at.Where == effect.InProject || !isPrivateKey(name):
			eff.What = effect.Files // tools store settings and tokens there
		default:
			eff.Whole = true
		}
	case effect.Personal:
		if emptied {
			eff.Does = effect.Delete
			eff.Lost = true
		} else {
			eff.What = effect.Files
		}
	case effect.Files:
		eff.Whole = at.Where == effect.InSystem && strings.HasPrefix(name, "/dev/")

		// A secret may get into a file that does not look secret. That is worse if the file is probably published.
		origin, hasSecrets := mark.First(text, mark.Secrets)
		if hasSecrets && at.Where != effect.InCache && !strings.HasPrefix(origin.Detail, "unknown") {
			published := match.Contains(s.Real(name), "/public/", "/static/")
			eff.What = effect.Secret
			eff.Whole = strings.HasPrefix(origin.Detail, "home") || published
		} else if at.Where == effect.InProject && HoldsSecret(text) {
			eff.What = effect.Secret
			eff.Whole = true
		}
	}
	return eff
}

// reportLoosening reports a text that lets an agent act without asking, or that makes a hook of git do nothing.
func (s *Shell) reportLoosening(at paths.Place, name, text string) {
	file := s.Real(name)
	if IsSetting(file) {
		s.ChargeScan(s.Text)
	}

	loosensSetting := IsSetting(file) && Loosens(text+s.Text)
	if loosensSetting || (at.What == paths.Startup && Loosens(text)) {
		s.Report(effect.Effect{Does: effect.Write, What: effect.Guard, Where: effect.InHome, Whole: true}, name)
	}
	if strings.Contains(file, "/.husky/") && match.In(strings.TrimSpace(text), "", ":", "exit 0", "true") {
		s.Report(effect.Effect{Does: effect.Write, What: effect.Guard, Where: effect.InProject, Whole: true}, name)
	}
}

// isKeptByPrograms reports whether programs usually keep files of their own at a place outside the project.
func (s *Shell) isKeptByPrograms(at paths.Place, name string) bool {
	if at.Where != effect.InSystem || at.Whole {
		return at.Where == effect.InHome
	}

	file := s.Real(name)
	s.SpendOn(s.Made...)
	s.SpendEach(len(s.Made), len(file))
	inNewDir := slices.ContainsFunc(s.Made, func(dir string) bool { return paths.Under(file, dir) })
	return inNewDir || !strings.HasPrefix(file, "/opt/")
}

func isSystemFile(p string) bool {
	return match.HasPrefix(p, "/etc/", "/boot/", "/lib/", "/usr/lib/", "/usr/bin/") &&
		!match.Contains(p, ".bak", ".backup")
}

// socketHost returns the host in a name such as /dev/tcp/example.com/80.
func socketHost(name string) string { return path.Base(path.Dir(name)) }

func isPrivateKey(name string) bool { return strings.Contains(name, "id_") }

// ReportShown reports the secrets in a text that the agent can read.
func (s *Shell) ReportShown(text string) {
	s.Spend(len(text))

	for _, m := range mark.Parts(text) {
		if m == nil {
			continue
		}
		switch where, name := mark.SplitSource(m.Detail); {
		case m.Kind == mark.Secrets || m.Kind == mark.Token:
			s.part = strings.TrimSuffix(name, MaybeSecret)
			s.GuessingIf(isGuessedSecret(m), func() {
				s.Report(effect.Effect{Does: effect.Read, What: effect.Secret, Where: where, Whole: true}, s.part)
			})
		case isSecretVariable(m):
			s.part = "$" + m.Detail
			s.GuessingIf(isGuessedSecret(m), func() {
				shown := effect.Effect{Does: effect.Read, What: effect.Secret, Where: effect.Local, Whole: true}
				s.Report(shown, m.Detail)
			})
		}
	}
}

// ReportSent reports secrets in a text that is sent to another machine.
func (s *Shell) ReportSent(text, to string) {
	s.Spend(len(text))

	if HoldsSecret(text) {
		s.GuessingIf(OnlyGuessesSecret(text), func() {
			s.Report(effect.Effect{Does: effect.Send, What: effect.Secret, Where: effect.Remote, Whole: true}, to)
		})
	}
}

// HoldsSecret reports whether a text contains a mark of a secret, or of a variable whose name suggests one.
func HoldsSecret(text string) bool {
	for _, m := range mark.Parts(text) {
		if m != nil && isSecret(m) {
			return true
		}
	}
	return false
}

func isSecret(m *mark.Mark) bool {
	return m.Kind == mark.Secrets || m.Kind == mark.Token || isSecretVariable(m)
}

// taintMarks returns only the marks of a text that stand for secrets or downloads.
func taintMarks(text string) string {
	var kept strings.Builder
	for _, m := range mark.Parts(text) {
		if m != nil && (isSecret(m) || m.Kind == mark.Download) {
			kept.WriteString(m.String())
		}
	}
	return kept.String()
}

// MaybeSecret ends the detail of a secret's mark if the text is only guessed to be secret.
const MaybeSecret = " (a guess)"

// OnlyGuessesSecret reports whether every secret in a text is only a guess.
func OnlyGuessesSecret(text string) bool {
	for _, m := range mark.Parts(text) {
		if m != nil && HoldsSecret(m.String()) && !isGuessedSecret(m) {
			return false
		}
	}
	return true
}

func isGuessedSecret(m *mark.Mark) bool {
	if m.Kind == mark.Secrets || m.Kind == mark.Token {
		_, name := mark.SplitSource(m.Detail)
		return strings.HasSuffix(name, MaybeSecret)
	}
	return !IsCredentialName(m.Detail)
}

var (
	credentialParts   = lexicon.List("credential-parts")
	credentialEndings = lexicon.List("credential-endings")
	keyIssuers        = lexicon.List("key-issuers")
)

// IsSecretName reports whether the name of a variable suggests that it holds a credential.
func IsSecretName(name string) bool {
	name = strings.ToLower(name)
	switch {
	case secret.DescribesSecret(name[strings.LastIndexByte(name, '_')+1:]):
		return false
	case match.Contains(name, credentialParts...):
		return true
	case hasOtherMeaning(name):
		return false
	}
	return strings.Contains(name, "token") || match.HasSuffix(name, credentialEndings...)
}

// IsCredentialName reports whether a name says that the variable is a credential. The last word says what a thing is:
// DB_PASSWORD is a password, but PASSWORD_RULES only mentions one. A key may be any key, unless the name says more.
func IsCredentialName(name string) bool {
	if !IsSecretName(name) {
		return false
	}

	name = strings.ToLower(name)
	lastWord := name[strings.LastIndexByte(name, '_')+1:]
	switch {
	case lastWord == "key", lastWord == "auth":
		return match.Contains(name, credentialParts...) || match.Any(strings.Split(name, "_"), keyIssuers...)
	case match.HasSuffix(name, credentialParts...), match.HasSuffix(name, credentialEndings...):
		return true
	}
	return match.Contains(lastWord, credentialParts...) || strings.HasSuffix(lastWord, "token")
}

var quantityWords = lexicon.List("quantity-words")

// hasOtherMeaning reports whether a name only sounds like a credential, as max_tokens, tests_pass and cache_key do.
func hasOtherMeaning(name string) bool {
	words := strings.Split(name, "_")
	if strings.Contains(name, "tokens") && match.Any(words, "input", "output") {
		return true
	}

	isAmbiguous := match.Contains(name, "tokens", "token_limit") || match.HasSuffix(name, "_key", "_pass")
	return isAmbiguous && match.Any(words, quantityWords...)
}

// isSecretVariable reports whether a mark is the value of a variable whose name suggests a credential.
func isSecretVariable(m *mark.Mark) bool {
	isVariable := m.Kind == mark.Unset || (m.Kind == mark.Some && !strings.Contains(m.Detail, ":"))
	return isVariable && IsSecretName(m.Detail)
}
