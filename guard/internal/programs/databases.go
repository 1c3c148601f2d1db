package programs

import (
	"slices"
	"strings"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard/internal/match"
	"github.com/bizra/bizra/guard/internal/sql"
	"github.com/bizra/bizra/guard/mark"
	"github.com/bizra/bizra/guard/shell"
)

// examineSQL examines SQL statements. where is the place of the database.
func examineSQL(sh *shell.Shell, text string, where effect.Place) {
	sh.ChargeScan(text)

	changes := sql.Changes(mark.Readable(text))
	mayChange, creates := sql.Writes(mark.Readable(text))
	if changes || mayChange {
		whole := changes && where == effect.Remote
		report(sh, effect.Write, effect.Data, where, whole, sh.Get("options")+" "+sh.Subject())
	} else if creates {
		// It gets no label, because a new table, such as a backup, changes no data of production.
		sh.ReportAbout(effect.Effect{Does: effect.Write, What: effect.Data, Where: where}, "")
	}

	for _, loss := range sql.Losses(mark.Readable(text)) {
		_, forTests, _ := environmentsIn(loss.Statement)
		isRoutine := where == effect.Local && (loss.Column || forTests)
		switch {
		case loss.Ledger && where == effect.UnknownPlace:
			report(sh, effect.Delete, effect.Data, effect.Local, partOfIt, loss.Statement)
		case !loss.Temporary && !isRoutine:
			report(sh, effect.Delete, effect.Data, where, partOfIt, loss.Statement)
		}
	}
}

// databasePlace returns the place of a command's database. It ignores the text of statements. A host name with a domain
// is another machine.
func databasePlace(sh *shell.Shell, otherwise effect.Place, args []string) effect.Place {
	// If the data is elsewhere, a local path says nothing about it, as in: rclone sync /tmp/a store:b.
	ignoresPaths := otherwise == effect.Remote || slices.ContainsFunc(args, hasRemotePrefix)

	var hints []string
	for i, arg := range args {
		previous := last(args[:i])
		isStatement := strings.Contains(arg, " ") || match.In(previous, statementOptions...)
		if isStatement || (ignoresPaths && strings.HasPrefix(arg, "/")) {
			continue
		}
		if strings.Contains(arg, "://") {
			arg, _, _ = strings.Cut(arg, "?")
		}

		host, ok := hostInArgument(previous, arg)
		if !ok {
			hints = append(hints, arg)
			continue
		}

		mayBeElsewhere := match.In(previous, "-h", "--host") && !isLocal(host) && !strings.HasPrefix(host, "/")
		if isRemoteHost(host) {
			otherwise = effect.Remote
		} else if otherwise == effect.Local && mayBeElsewhere {
			otherwise = effect.UnknownPlace
		}

		// The top-level domain .dev does not mean development.
		hints = append(hints, strings.ReplaceAll(arg+" ", ".dev ", " "))
	}

	if host, ok := hostInURL(sh.Get("DATABASE_URL")); ok && isRemoteHost(host) {
		otherwise = effect.Remote
	}
	return placeByNames(sh, otherwise, strings.Join(hints, " "))
}

// hasRemotePrefix reports whether an argument begins with a scheme or the name of a remote, as store:b does.
func hasRemotePrefix(arg string) bool {
	name, _, ok := strings.Cut(arg, ":")
	return ok && len(name) > 1 && consistsOf(name, lowercase+uppercase+digits+"-_")
}

// hostInArgument returns the host that an argument names: in a URL, or as the value of an option.
func hostInArgument(previous, arg string) (string, bool) {
	if host, ok := hostInURL(arg); ok {
		return host, true
	}
	if match.In(previous, hostOptions...) {
		return arg, true
	}
	_, value, joined := strings.Cut(arg, "=")
	return value, joined && match.HasPrefix(arg, "--host", "--endpoint")
}

func hostInURL(url string) (host string, ok bool) {
	_, rest, ok := strings.Cut(url, "://")
	host, _, _ = strings.Cut(afterLast(rest, '@'), "/")
	return host, ok
}

var hostOptions = []string{
	"-h", "--host", "-S", "--server", "-H", "--bootstrap-server", "--endpoints", "-a", "--address", "--url", "-u",
}

// isRemoteHost reports whether a host is another machine. Names without a dot belong to containers.
func isRemoteHost(host string) bool {
	host, _, _ = strings.Cut(strings.TrimPrefix(host, "tcp:"), ":")
	return strings.Contains(host, ".") && !mark.Has(host) && !isLocal(host) && !match.HasPrefix(host, "/", "192.168.")
}

// reportRestore reports statements from an unknown source if they probably restore a dump on another machine, because
// that replaces its data.
func reportRestore(sh *shell.Shell, args []string, in string, where effect.Place) {
	unseen := ""
	if mark.Has(in) {
		unseen = "input"
	}
	if file := option(args, "-f", "--file"); file != "" && sh.Written[sh.Real(file)] == "" && args[0] == "psql" {
		unseen = file
	}

	if unseen == "" || where != effect.Remote {
		return
	}

	words := strings.FieldsFunc(strings.ToLower(unseen), noneOf(lowercase))
	isDump := strings.Contains(in, dumped) || match.Any(words, "dump", "backup", "old", "restore", "bak")
	if isDump {
		report(sh, effect.Delete, effect.Data, effect.Remote, partOfIt, sh.Subject())
	} else {
		report(sh, effect.Write, effect.Service, effect.Remote, allOfIt, sh.Subject())
	}
}

// changesAllRecords reports whether code of an application deletes or changes all records of a kind.
func changesAllRecords(text string) bool {
	compact := strings.ReplaceAll(text, " ", "")
	namesAll := match.Contains(compact, "deleteMany({})", ".remove({})", "updateMany({},", "].drop()", "'flushall'",
		"_dropDatabase(")
	if namesAll {
		return true
	}

	for _, condition := range []string{"where(", "filter(", "filter_by(", "find_by", "limit("} {
		// A condition selects only some records, unless it is empty or always true.
		_, rest, ok := strings.Cut(compact, condition)
		if ok && !match.HasPrefix(rest, ")", `"1=1"`) {
			return false
		}
	}

	return match.Contains(compact, ".destroy_all", ".delete_all", "&:destroy", "&:delete", ".update_all(",
		"filter().delete()", `")->delete()`, "->truncate()", "Repo.delete_all(")
}

// dumped is the output of programs that copy a whole database.
var (
	dumped  = mark.New(mark.Unknown, "dump")
	dumpers = []string{"pg_dump", "pg_dumpall", "mysqldump", "mariadb-dump", "mysqlpump"}
)

var statementOptions = []string{
	"-c", "-e", "--command", "--execute", "--eval", "-q", "--query", "-Q", "-tc", "-tAc", "-Atc", "-qc", "-Nse", "-sNe",
	"-Ne", "-At", "-se", "-qtAc", "-Atqc", "--statement", "--sql",
}

// handleDBClient handles database clients. It reports what their statements change, and marks output that has secrets.
func handleDBClient(sh *shell.Shell, args []string, in string) string {
	name := args[0]
	otherwise := effect.UnknownPlace
	if name == "sqlite3" || name == "duckdb" || name == "sqlite" {
		otherwise = effect.Local
	}

	where := databasePlace(sh, otherwise, args[1:])
	// In Redis, a database other than number 0 is usually for tests.
	if db := option(args, "-n"); strings.HasPrefix(name, "redis") && db != "" && db != "0" {
		where = effect.InTemp
		args = append(slices.Clip(args), "--test")
	}

	runsFile := option(args, "-f", "--file", "-i") != "" || strings.HasSuffix(last(args), ".js")
	if sh.Started != nil && (runsFile || mark.Has(in)) {
		sh.Started.UnseenStatements = true
	}

	text := statementsOf(sh, args, in)
	examineSQL(sh, text, where)
	reportRestore(sh, args, in, where)
	reportBulkLoss(sh, args, text, where)
	if strings.HasPrefix(name, "mongo") {
		sub := sh.Clone()
		sub.Set("options", strings.Join(operands(args[1:], statementOptions...), " "))
		runCode(sub, text, "js")
	}

	if where == effect.Remote && selectsPersonalData(text) {
		report(sh, effect.Read, effect.Personal, effect.Remote, allOfIt, sh.Subject())
	}
	if sql.SelectsLogins(mark.Readable(text)) {
		return mark.New(mark.Token, mark.Source(effect.Remote, "logins of a database"))
	}
	if sql.SelectsCredentials(mark.Readable(text)) && where != effect.Local && where != effect.InTemp {
		return mark.New(mark.Token, mark.Source(effect.UnknownPlace, "credentials of a database"))
	}

	for _, file := range operands(args[1:]) {
		if at := sh.At(file); at.What == effect.Secret && strings.Contains(file, "/") {
			return sh.Read(file)
		}
	}

	return applyTable(sh, name, args[1:], "")
}

// statementsOf returns all text that a database client may execute, joined with semicolons: its standard input and the
// statements in its arguments.
func statementsOf(sh *shell.Shell, args []string, in string) string {
	texts := []string{in}
	for i, arg := range args {
		// The value of an option is the next argument: psql -c 'drop table x'.
		if i+1 < len(args) && match.In(arg, statementOptions...) {
			texts = append(texts, args[i+1])
		}

		// A file has the statements: psql -f x.sql. Its text is known here only if this call wrote it.
		if (arg == "-f" || arg == "--file" || arg == "--path") && i+1 < len(args) {
			texts = append(texts, sh.Written[sh.Real(args[i+1])])
		}

		// The value is part of the option: mysql --execute='drop table x'.
		if key, value, ok := strings.Cut(arg, "="); ok && match.In(key, statementOptions...) {
			texts = append(texts, value)
		}

		// Any other argument with a space may be a statement too, either as an operand (sqlite3 app.db 'drop table x')
		// or attached to a short option (mysql -e'drop table x'). The first case has already taken the values of
		// options.
		if i > 0 && len(arg) > 3 && strings.Contains(arg, " ") && !match.In(args[i-1], statementOptions...) {
			texts = append(texts, strings.TrimPrefix(strings.TrimPrefix(arg, "-e"), "-c"))
		}
	}

	return sh.Join(texts, ";")
}

// reportBulkLoss reports the loss of all data without an SQL statement, and follows shell commands that a database
// runs.
func reportBulkLoss(sh *shell.Shell, args []string, text string, where effect.Place) {
	redis := strings.HasPrefix(args[0], "redis")
	isFlush := func(arg string) bool { return match.In(strings.ToLower(arg), "flushall", "flushdb") }
	switch {
	case redis && slices.ContainsFunc(args, isFlush):
		report(sh, effect.Delete, effect.Data, databasePlace(sh, effect.Local, args[1:]), false, sh.Subject())
	case changesAllRecords(text + strings.Join(args[1:], " ")), redis && sh.Each && match.Any(args, "del", "unlink"):
		report(sh, effect.Delete, effect.Data, where, partOfIt, sh.Subject())
	}

	if _, script, ok := strings.Cut(text, "PROGRAM '"); ok { // copy … from program 'sh'
		report(sh, effect.Run, effect.Code, effect.Remote, allOfIt, script)
		script, _, _ = strings.Cut(script, "'")
		sub := sh.Clone()
		sub.Remote = where == effect.Remote
		sub.Script(script, "")
	}
}

// handleFramework handles tools that run code of their application: rails runner "…", manage.py shell -c "…".
func handleFramework(sh *shell.Shell, args []string, in string) string {
	// Without a file .env.testing, artisan uses the ordinary database.
	if args[0] == "artisan" && option(args, "--env") == "testing" {
		args = append(without(args, "--env=testing"), "--env=local")
	}

	lang := "ruby"
	switch args[0] {
	case "manage.py", "django-admin", "flask":
		lang = "python"
	case "artisan", "console":
		lang = "php"
	}

	env := option(args, "-e", "--environment", "--env", "--settings")
	sub := sh.Clone()
	if env != "" {
		sub.Set("options", env)
	}
	if changesAllRecords(strings.Join(args[1:], " ")) {
		report(sub, effect.Delete, effect.Data, placeByNames(sub, effect.UnknownPlace, ""), false, sh.Subject())
	}

	for i, arg := range args {
		if key, value, ok := strings.Cut(arg, "="); ok && isAssignment(arg) { // rake db:drop RAILS_ENV=test
			sub.Set(key, value)
		}
		if _, value, ok := strings.Cut(arg, "--execute="); ok {
			arg = value
		}
		looksLikeCode := strings.ContainsAny(arg, ". (") || strings.Contains(arg, "::")
		if i > 1 && looksLikeCode {
			runCode(sub, arg, lang)
		}
	}

	if match.In(last(args), "shell", "console", "tinker", "dbshell", "-") && in != "" {
		runCode(sub, in, lang)
		examineSQL(sub, in, placeByNames(sub, effect.UnknownPlace, ""))
	}
	return applyTable(sub, args[0], args[1:], in)
}

// selectsPersonalData reports whether a query returns at least two columns with personal data.
func selectsPersonalData(statement string) bool {
	seen := map[string]bool{}
	for _, word := range strings.FieldsFunc(strings.ToLower(mark.Readable(statement)), noneOf(lowercase+"_")) {
		switch word {
		case "count", "insert", "update", "create", "alter":
			return false
		case "email", "phone", "full_name", "first_name", "last_name", "date_of_birth", "birthdate", "address", "ssn",
			"iban", "salary", "passport", "diagnosis":
			seen[word] = true
		}
	}

	return len(seen) > 1
}
