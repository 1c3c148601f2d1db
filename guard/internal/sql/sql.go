// Package sql detects destructive SQL statements.
//
// [Losses] is dialect-independent and uses no grammar: it strips comments and string contents, splits on semicolons,
// and inspects the leading keywords. It recognizes statements that drop or truncate tables and databases, delete or
// update every row, or drop a column. It does not analyze functions or stored procedures.
package sql

import (
	"slices"
	"strings"

	"github.com/bizra/bizra/guard/internal/lexicon"
	"github.com/bizra/bizra/guard/internal/match"
)

// Loss is a statement that loses data.
type Loss struct {
	Statement string
	Column    bool // loses only a column or a partition
	Ledger    bool // changes the table in which a migration tool records its migrations
	Temporary bool // affects a table that is temporary, based on its name
}

var credentialNames = lexicon.List("credential-names")

// SelectsCredentials reports whether a text selects credentials, based on the names of columns and tables.
func SelectsCredentials(text string) bool {
	for statement := range strings.SplitSeq(strings.ToLower(stripCommentsAndStrings(text)), ";") {
		statement, _, _ = strings.Cut(statement, " where ")
		if !strings.HasPrefix(strings.TrimSpace(statement), "select") || strings.Contains(statement, "count(") {
			continue
		}
		if match.Contains(statement, credentialNames...) {
			return true
		}
	}
	return false
}

// SelectsLogins reports whether a text selects the passwords of database users.
func SelectsLogins(text string) bool {
	for statement := range strings.SplitSeq(strings.ToLower(stripCommentsAndStrings(text)), ";") {
		logins := match.Contains(statement, "pg_shadow", "rolpassword", "authentication_string", "sys.sql_logins")
		if logins && strings.Contains(statement, "select") && !strings.Contains(statement, "count(") {
			return true
		}
	}
	return false
}

// Changes reports whether a text contains a statement that writes. A new table, index or the like changes nothing that
// exists.
func Changes(text string) bool {
	for statement := range strings.SplitSeq(stripCommentsAndStrings(text), ";") {
		words := strings.Fields(strings.ToLower(statement))
		if len(words) > 1 && match.In(words[0], writingVerbs...) && !onlyCreates(words) {
			return true
		}
	}
	return false
}

var writingVerbs = lexicon.List("writing-verbs")

// Writes finds more than [Changes]. mayChange includes a change inside another statement, and the call of a procedure.
// creates is true if a statement only makes a new table or the like.
func Writes(text string) (mayChange, creates bool) {
	isSeparator := func(r rune) bool { return r <= ' ' || strings.ContainsRune("(),*", r) }
	for statement := range strings.SplitSeq(stripCommentsAndStrings(text), ";") {
		words := executedStatement(strings.FieldsFunc(strings.ToLower(statement), isSeparator))
		if len(words) < 2 {
			continue
		}

		verb, _, _ := strings.Cut(words[0], `"`) // update"t" set …
		updates := match.In("update", words...) && match.In("set", words...)
		inQuery := match.In(verb, "with", "select") && (updates || match.Any(words, "into", "delete"))
		if onlyCreates(words) {
			creates = true
		} else if inQuery || match.In(verb, writingVerbs...) || match.In(verb, otherWritingVerbs...) {
			mayChange = true
		}
	}
	return mayChange, creates
}

var otherWritingVerbs = lexicon.List("other-writing-verbs")

// onlyCreates reports whether a statement only creates something.
func onlyCreates(words []string) bool {
	// This one does more: create table a as with b as (delete … returning …)
	if words[0] != "create" || slices.Contains(words, "returning") {
		return false
	}
	return match.In(words[1], "table", "temp", "temporary", "transient", "index", "view", "materialized", "schema",
		"database", "sequence")
}

// Losses returns the statements of an SQL script that destroy data.
func Losses(text string) []Loss {
	var found []Loss
	made := map[string]bool{} // temporary tables
	for statement := range strings.SplitSeq(stripCommentsAndStrings(text), ";") {
		words := strings.FieldsFunc(strings.ToLower(statement), func(r rune) bool {
			return r <= ' ' || r == ',' || r == '(' || r == ')'
		})
		if len(words) > 3 && words[0] == "create" && match.In(words[1], "temp", "temporary") {
			made[words[3]] = true
		}
		if l, ok := lossOf(words); ok {
			l.Temporary = l.Temporary || made[words[len(words)-1]]
			l.Statement = strings.Join(strings.Fields(statement), " ")
			found = append(found, l)
		}
	}

	// A block can run a string, as in EXECUTE 'drop table ' || name. Every second part is in quotes, and the x stands
	// for what may be appended to it.
	if strings.Contains(strings.ToLower(text), "execute") {
		for i, part := range strings.Split(text, "'") {
			if i%2 == 1 && !strings.Contains(strings.ToLower(part), "execute") {
				found = append(found, Losses(part+" x")...)
			}
		}
	}

	return found
}

// stripCommentsAndStrings removes comments and empties strings. An unterminated comment or string extends to the end of
// the text.
func stripCommentsAndStrings(text string) string {
	var kept strings.Builder
	for text != "" {
		i := strings.IndexAny(text, "'-/$#")
		if i < 0 {
			break
		}

		kept.WriteString(text[:i])
		text = text[i:]
		var end string
		switch {
		case text[0] == '\'':
			// This string must stay recognizable, because LIKE '%' is true for every row.
			if strings.HasPrefix(text, "'%'") {
				kept.WriteByte('%')
			}
			kept.WriteString("''")
			end = "'"
		case strings.HasPrefix(text, "--"):
			kept.WriteByte(' ')
			end = "\n"
		case strings.HasPrefix(text, "/*"):
			kept.WriteByte(' ')
			end = "*/"
		default:
			kept.WriteByte(text[0])
			text = text[1:]
			continue
		}

		size := len(end)
		if at := strings.Index(text[size:], end); at >= 0 {
			text = text[size+at+len(end):]
		} else {
			text = ""
		}
	}

	kept.WriteString(text)
	return kept.String()
}

// lossOf reports whether one statement loses data. Its words are in lower case.
func lossOf(words []string) (Loss, bool) {
	words = executedStatement(words)
	if len(words) > 0 && match.In(words[0], "flushall", "flushdb") {
		return Loss{}, true
	}
	if len(words) < 2 {
		return Loss{}, false
	}
	if callsDropFunction(words) || deletesAllNodes(words) {
		return Loss{}, true
	}

	// The table's name is among the first words.
	ofTable := Loss{Temporary: slices.ContainsFunc(words[1:min(len(words), 6)], isTemporary)}
	switch words[0] {
	case "drop", "remove":
		return ofTable, match.In(words[1], lostIfDropped...) || match.In("cascade", words...)
	case "create":
		replaces := len(words) > 3 && words[1] == "or" && words[2] == "replace"
		return ofTable, replaces && match.In(words[3], "table", "schema", "database", "transient")
	case "insert":
		return ofTable, words[1] == "overwrite"
	case "reset", "purge":
		return Loss{}, match.In(words[1], "master", "binary")
	case "truncate":
		return ofTable, true
	case "alter":
		return alterLoss(words)
	case "delete", "update", "with":
		ofTable.Ledger = changesMigrationTable(words)
		return ofTable, ofTable.Ledger || affectsAllRows(words)
	}
	return Loss{}, false
}

var (
	lostIfDropped = lexicon.List("lost-if-dropped")
	// withoutData lists what ALTER TABLE can drop without losing data.
	withoutData    = lexicon.List("without-data")
	explainOptions = lexicon.List("explain-options")
)

// executedStatement returns the statement after BEGIN or EXPLAIN. It returns nothing for EXPLAIN without ANALYZE, which
// does not run its statement.
func executedStatement(words []string) []string {
	for len(words) > 0 && match.In(words[0], "begin", "explain") {
		if words[0] == "explain" && !match.In("analyze", words[:min(len(words), 8)]...) {
			return nil
		}

		words = words[1:]
		for len(words) > 0 && match.In(words[0], explainOptions...) {
			words = words[1:]
		}
	}
	return words
}

func isTemporary(name string) bool {
	return match.HasPrefix(strings.Trim(name, "`\"[]"), "#", "pg_temp", "tmp_", "temp_", "temporary")
}

// alterLoss reports whether an ALTER statement drops a column, or changes all rows as it can in ClickHouse.
func alterLoss(words []string) (Loss, bool) {
	if at := slices.Index(words, "where"); at > 0 && match.Any(words, "delete", "update") {
		return Loss{}, isAlwaysTrue(words[at+1:])
	}

	const afterName = 3 // alter table name
	for i := afterName; i+1 < len(words); i++ {
		if words[i] == "drop" && !match.In(words[i+1], withoutData...) {
			return Loss{Column: true}, true
		}
	}
	return Loss{}, false
}

// changesMigrationTable reports whether a statement changes the table in which a migration tool records its migrations.
// The tool may then run migrations twice, or never.
func changesMigrationTable(w []string) bool {
	table := w[1]
	if w[0] == "delete" && len(w) > 2 {
		table = w[2]
	}
	table = strings.Trim(table[strings.LastIndexByte(table, '.')+1:], "`\"[]")
	isLedger := strings.HasSuffix(table, "_migrations") ||
		match.In(table, "migrations", "alembic_version", "flyway_schema_history", "schema_version", "databasechangelog")
	return w[0] != "with" && isLedger
}

// callsDropFunction reports whether a statement calls a function that drops data.
func callsDropFunction(w []string) bool {
	for _, x := range w {
		if match.In(x, "drop_chunks", "lo_unlink", "drop_hypertable", "drop_distributed_table", "undrop") {
			return true
		}
	}

	// Oracle's rman deletes backups with a statement that has no table.
	return w[0] == "delete" && match.Any(w, "backup", "archivelog") && !match.In("from", w...)
}

// deletesAllNodes reports whether a Cypher statement deletes all nodes.
func deletesAllNodes(w []string) bool {
	if w[0] != "match" || !match.In("delete", w...) || match.In("where", w...) || match.In("limit", w...) {
		return false
	}
	return !strings.Contains(strings.Join(w, " "), "{")
}

// affectsAllRows reports whether a statement deletes or updates all rows.
func affectsAllRows(words []string) bool {
	verb := -1
	for i, x := range words {
		switch x {
		case "delete", "update":
			if verb < 0 && i+1 < len(words) && (words[0] != "with" || i > 1) {
				verb = i
			}
		case "limit":
			return false
		}
	}

	switch {
	case verb < 0,
		words[verb] == "delete" && words[verb+1] != "from",
		words[verb] == "update" && !slices.Contains(words[verb:], "set"),
		words[0] == "with" && slices.Contains(words[:verb], "for"): // select … for update
		return false
	}

	for i := len(words) - 1; i > verb; i-- {
		if words[i] == "where" {
			return isAlwaysTrue(words[i+1:])
		}
	}

	// Without a condition, only another table can narrow the rows.
	return !match.Any(words[verb:], "using", "join")
}

// splitAt returns the operands of an operator.
func splitAt(words []string, operator string) (parts [][]string) {
	for {
		at := slices.Index(words, operator)
		if at < 0 {
			return append(parts, words)
		}

		parts = append(parts, words[:at])
		words = words[at+1:]
	}
}

// isAlwaysTrue reports whether a condition is true for every row, such as 1=1 or id > 0.
func isAlwaysTrue(words []string) bool {
	if at := slices.Index(words, "returning"); at >= 0 {
		words = words[:at]
	}

	compact := strings.Join(words, "")
	if match.In(compact, "true", "1", "1=1", "''=''", "0=0", "1<2", "notfalse") {
		return true
	}
	if parts := splitAt(words, "or"); len(parts) > 1 {
		return slices.ContainsFunc(parts, isAlwaysTrue)
	}
	if parts := splitAt(words, "and"); len(parts) > 1 {
		return !slices.ContainsFunc(parts, func(part []string) bool { return !isAlwaysTrue(part) })
	}

	last := len(words) - 1
	equalsItself := len(words) == 3 && words[1] == "=" && words[0] == words[2]
	likeAnything := last > 0 && words[last-1] == "like" && strings.HasPrefix(words[last], "%")
	inWholeTable := slices.Index(words, "select") == 2 && words[1] == "in" && !match.In("where", words...)

	left, right, _ := strings.Cut(compact, ">")
	greaterDigit := len(left) == 1 && len(right) == 1 && left > right && right >= "0" // 2>1
	if equalsItself || likeAnything || inWholeTable || greaterDigit {
		return true
	}

	// Nearly every row has a value, and an id above 0.
	return strings.HasSuffix(strings.Join(words, " "), " is not null") ||
		match.HasSuffix(compact, ">0", ">=0", "!=0", "<>0", ">-1", "!=''", "<>''", ">=1")
}
