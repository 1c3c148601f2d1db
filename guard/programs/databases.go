package programs

import (
	"cmp"
	"slices"
	"strings"

	"github.com/bizra/bizra/fsm/effect"
	"github.com/bizra/bizra/guard/mark"
	"github.com/bizra/bizra/guard/match"
	"github.com/bizra/bizra/guard/shell"
	"github.com/bizra/bizra/guard/sql"
)

// statements examines SQL statements. where is the place of the database.
func statements(s *shell.Shell, text string, where effect.Place) {
	if sql.Changes(mark.Readable(text)) {
		report(s, effect.Write, effect.Data, where, where == effect.Remote, s.Get("options")+" "+s.Subject())
	}
	for _, l := range sql.Losses(mark.Readable(text)) {
		_, test, _ := names(l.Statement)
		if l.Ledger && where == effect.UnknownPlace {
			report(s, effect.Delete, effect.Data, effect.Local, false, l.Statement)
			continue
		}
		if l.Temporary || where == effect.Local && (l.Column || test) {
			continue
		}
		report(s, effect.Delete, effect.Data, where, false, l.Statement)
	}
}

// lies returns the place of a command's database. It ignores the text of statements. A host name with a domain is
// another machine.
func lies(s *shell.Shell, otherwise effect.Place, args []string) effect.Place {
	var about []string
	elsewhere := otherwise == effect.Remote || slices.ContainsFunc(args, func(a string) bool { // rclone sync /tmp/a store:b
		name, _, ok := strings.Cut(a, ":")
		return ok && len(name) > 1 && strings.Trim(name, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_") == ""
	})
	next := ""
	for _, a := range args {
		before := next
		next = a
		if elsewhere && strings.HasPrefix(a, "/") {
			continue
		}
		if strings.Contains(a, " ") || match.In(before, statementOptions...) {
			continue
		}
		if strings.Contains(a, "://") {
			a, _, _ = strings.Cut(a, "?")
		}

		host := a
		if _, rest, ok := strings.Cut(a, "://"); ok {
			host, _, _ = strings.Cut(rest[strings.LastIndexByte(rest, '@')+1:], "/")
		} else if !match.In(before, hostOptions...) {
			_, v, ok := strings.Cut(a, "=")
			if !ok || !strings.HasPrefix(a, "--host") && !strings.HasPrefix(a, "--endpoint") {
				about = append(about, a)
				continue
			}
			host = v
		}

		if far(host) {
			otherwise = effect.Remote
		} else if otherwise == effect.Local && match.In(before, "-h", "--host") && !isLocal(host) && !strings.HasPrefix(host, "/") {
			otherwise = effect.UnknownPlace
		}

		about = append(about, strings.ReplaceAll(a+" ", ".dev ", " "))
	}

	if _, rest, ok := strings.Cut(s.Get("DATABASE_URL"), "://"); ok {
		host, _, _ := strings.Cut(rest[strings.LastIndexByte(rest, '@')+1:], "/")
		if far(host) {
			otherwise = effect.Remote
		}
	}

	return database(s, otherwise, strings.Join(about, " "))
}

var hostOptions = []string{
	"-h", "--host", "-S", "--server", "-H", "--bootstrap-server", "--endpoints", "-a", "--address", "--url", "-u",
}

// far reports whether a host is another machine. Names without a dot belong to containers.
func far(host string) bool {
	host, _, _ = strings.Cut(strings.TrimPrefix(host, "tcp:"), ":")
	return strings.Contains(host, ".") && !mark.Has(host) && !isLocal(host) && !strings.HasPrefix(host, "/") && !strings.HasPrefix(host, "192.168.")
}

// restores reports statements from an unknown source if they probably restore a dump on another machine, because that
// replaces its data.
func restores(s *shell.Shell, args []string, in string, where effect.Place) {
	unseen := ""
	isDump := strings.Contains(in, dumped)
	if mark.Has(in) {
		unseen = "input"
	}
	if file := option(args, "-f", "--file"); file != "" && s.Files[s.Real(file)] == "" && args[0] == "psql" {
		unseen = file
	}

	for w := range strings.FieldsFuncSeq(strings.ToLower(unseen), func(r rune) bool { return r < 'a' || r > 'z' }) {
		isDump = isDump || match.In(w, "dump", "backup", "old", "restore", "bak")
	}

	switch {
	case unseen == "" || where != effect.Remote:
	case isDump:
		report(s, effect.Delete, effect.Data, where, false, s.Subject())
	default:
		report(s, effect.Write, effect.Service, where, true, s.Subject())
	}
}

// wholly reports whether code of an application deletes or changes all records of a kind.
func wholly(text string) bool {
	compact := strings.ReplaceAll(text, " ", "")
	if match.Contains(compact, "deleteMany({})", ".remove({})", "updateMany({},", "].drop()", "'flushall'", "_dropDatabase(") {
		return true
	}

	for _, condition := range []string{"where(", "filter(", "filter_by(", "find_by", "limit("} {
		if at := strings.Index(compact, condition); at >= 0 && !strings.HasPrefix(compact[at+len(condition):], ")") && !strings.HasPrefix(compact[at+len(condition):], `"1=1"`) {
			return false
		}
	}

	return match.Contains(compact, ".destroy_all", ".delete_all", "&:destroy", "&:delete", ".update_all(", "filter().delete()", `")->delete()`, "->truncate()",
		"Repo.delete_all(")
}

// dumped is the output of programs that copy a whole database.
var (
	dumped  = mark.New(mark.Unknown, "dump")
	dumpers = []string{"pg_dump", "pg_dumpall", "mysqldump", "mariadb-dump", "mysqlpump"}
)

var statementOptions = []string{
	"-c", "-e", "--command", "--execute", "--eval", "-q", "--query", "-Q", "-tc", "-tAc", "-Atc", "-qc", "-Nse", "-sNe",
	"-Ne",
	"-At", "-se", "-qtAc", "-Atqc", "--statement", "--sql",
}

func client(s *shell.Shell, args []string, in string) string {
	name := args[0]
	otherwise := effect.UnknownPlace
	if name == "sqlite3" || name == "duckdb" || name == "sqlite" {
		otherwise = effect.Local
	}

	where := lies(s, otherwise, args[1:])
	if db := option(args, "-n"); strings.HasPrefix(name, "redis") && db != "" && db != "0" { // usually a database for tests
		where = effect.InTemp
		args = append(args[:len(args):len(args)], "--test")
	}

	text := given(s, args, in)
	statements(s, text, where)
	restores(s, args, in, where)
	wholesale(s, args, text, where)
	if strings.HasPrefix(name, "mongo") {
		t := s.Sub()
		t.Set("options", strings.Join(operands(args[1:], statementOptions...), " "))
		runCode(t, text, "js")
	}

	if where == effect.Remote && aboutPeople(text) {
		report(s, effect.Read, effect.Personal, effect.Remote, true, s.Subject())
	}
	if sql.Logins(mark.Readable(text)) {
		return mark.New(mark.Token, mark.Origin(effect.Remote, "logins of a database"))
	}
	if sql.Reveals(mark.Readable(text)) && where != effect.Local && where != effect.InTemp {
		return mark.New(mark.Token, mark.Origin(effect.UnknownPlace, "credentials of a database"))
	}

	for _, p := range operands(args[1:]) {
		if at := s.At(p); at.What == effect.Secret && strings.Contains(p, "/") {
			return s.Read(p)
		}
	}

	return described(s, name, args[1:], "")
}

// given returns the statements that a database client gets from options, files and its input.
func given(s *shell.Shell, args []string, in string) string {
	text := in
	for i, a := range args {
		if i+1 < len(args) && match.In(a, statementOptions...) {
			text += ";" + args[i+1]
		}
		if (a == "-f" || a == "--file" || a == "--path") && i+1 < len(args) {
			text += ";" + s.Files[s.Real(args[i+1])]
		}
		if k, v, ok := strings.Cut(a, "="); ok && match.In(k, statementOptions...) {
			text += ";" + v
		}
		if i > 0 && len(a) > 3 && strings.Contains(a, " ") && !match.In(args[i-1], statementOptions...) {
			text += ";" + strings.TrimPrefix(strings.TrimPrefix(a, "-e"), "-c")
		}
	}

	return text
}

// wholesale reports the loss of all data without an SQL statement, and follows shell commands that a database runs.
func wholesale(s *shell.Shell, args []string, text string, where effect.Place) {
	redis := strings.HasPrefix(args[0], "redis")
	switch {
	case redis && slices.ContainsFunc(args, func(a string) bool { return match.In(strings.ToLower(a), "flushall", "flushdb") }):
		report(s, effect.Delete, effect.Data, lies(s, effect.Local, args[1:]), false, s.Subject())
	case wholly(text + strings.Join(args[1:], " ")), redis && s.Each && match.Any(args, "del", "unlink"):
		report(s, effect.Delete, effect.Data, where, false, s.Subject())
	}

	if _, script, ok := strings.Cut(text, "PROGRAM '"); ok { // copy … from program 'sh'
		report(s, effect.Run, effect.Code, effect.Remote, true, script)
		script, _, _ = strings.Cut(script, "'")
		t := s.Sub()
		t.Remote = where == effect.Remote
		t.Script(script, "")
	}
}

// framework handles tools that run code of their application: rails runner "…", manage.py shell -c "…".
func framework(s *shell.Shell, args []string, in string) string {
	if args[0] == "artisan" && option(args, "--env") == "testing" { // without .env.testing, this uses the ordinary database
		args = append(slices.DeleteFunc(slices.Clone(args), func(a string) bool { return a == "--env=testing" }), "--env=local")
	}

	lang := cmp.Or(map[string]string{"manage.py": "python", "django-admin": "python", "flask": "python", "artisan": "php", "console": "php"}[args[0]], "ruby")
	env := option(args, "-e", "--environment", "--env", "--settings")
	t := s.Sub()
	if env != "" {
		t.Set("options", env)
	}
	if wholly(strings.Join(args[1:], " ")) {
		report(t, effect.Delete, effect.Data, database(t, effect.UnknownPlace, ""), false, s.Subject())
	}

	for i, a := range args {
		if k, v, ok := strings.Cut(a, "="); ok && isAssignment(a) { // rake db:drop RAILS_ENV=test
			t.Set(k, v)
		}
		if _, v, ok := strings.Cut(a, "--execute="); ok {
			a = v
		}
		if i > 1 && (strings.ContainsAny(a, ". (") || strings.Contains(a, "::")) {
			runCode(t, a, lang)
		}
	}

	if match.In(last(args), "shell", "console", "tinker", "dbshell", "-") && in != "" {
		runCode(t, in, lang)
		statements(t, in, database(t, effect.UnknownPlace, ""))
	}
	return described(t, args[0], args[1:], in)
}

func aboutPeople(statement string) bool {
	n := 0
	seen := map[string]bool{}
	for _, w := range strings.FieldsFunc(strings.ToLower(mark.Readable(statement)), func(r rune) bool { return (r < 'a' || r > 'z') && r != '_' }) {
		switch w {
		case "count", "insert", "update", "create", "alter":
			return false
		case "email", "phone", "full_name", "first_name", "last_name", "date_of_birth", "birthdate", "address", "ssn", "iban", "salary", "passport", "diagnosis":
			if !seen[w] {
				n++
			}
			seen[w] = true
		}
	}

	return n > 1
}
