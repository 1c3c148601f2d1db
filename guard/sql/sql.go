// Package sql finds SQL statements that lose data.
//
// [Losses] reads statements in any dialect, without a grammar: it removes comments and the content of strings, splits
// the text at semicolons and looks at the first words. It knows statements that drop or empty tables and databases,
// delete or change every row, or remove a column. It does not see what a function or a procedure does.
package sql

import (
	"slices"
	"strings"

	"github.com/bizra/bizra/guard/match"
)

// Loss is a statement that loses data.
type Loss struct {
	Statement string
	Column    bool // loses only a column or a partition
	Ledger    bool // changes the table in which a migration tool records its migrations
	Temporary bool // affects a table that is temporary, judging by its name
}

// Reveals reports whether a text selects credentials, judging by the names of columns and tables.
func Reveals(text string) bool {
	for statement := range strings.SplitSeq(strings.ToLower(plain(text)), ";") {
		statement, _, _ = strings.Cut(statement, " where ")
		if !strings.HasPrefix(strings.TrimSpace(statement), "select") || strings.Contains(statement, "count(") {
			continue
		}
		if match.Contains(statement, "password", "passwd", "secret", "api_key", "apikey", "access_token", "refresh_token", "oauth_token", "credential", "private_key", "_tokens", "auth.users") {
			return true
		}
	}
	return false
}

// Logins reports whether a text selects the passwords of database users.
func Logins(text string) bool {
	for statement := range strings.SplitSeq(strings.ToLower(plain(text)), ";") {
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
	for statement := range strings.SplitSeq(plain(text), ";") {
		if w := strings.Fields(strings.ToLower(statement)); len(w) > 1 && match.In(w[0], "insert", "update", "delete", "alter", "create", "grant", "revoke", "drop",
			"truncate", "merge", "replace", "copy") && !adds(w) {
			return true
		}
	}
	return false
}

func adds(w []string) bool {
	return w[0] == "create" && !slices.Contains(w, "returning") && // create table a as with b as (delete … returning …)
		match.In(w[1], "table", "temp", "temporary", "transient", "index", "view", "materialized", "schema", "database", "sequence")
}

// Losses returns the statements of an SQL script that destroy data.
func Losses(text string) []Loss {
	var found []Loss
	made := map[string]bool{} // temporary tables
	for statement := range strings.SplitSeq(plain(text), ";") {
		words := strings.FieldsFunc(strings.ToLower(statement), func(r rune) bool {
			return r <= ' ' || r == ',' || r == '(' || r == ')'
		})
		if len(words) > 3 && words[0] == "create" && match.In(words[1], "temp", "temporary") {
			made[words[3]] = true
		}
		if l, ok := loss(words); ok {
			l.Temporary = l.Temporary || made[words[len(words)-1]]
			l.Statement = strings.Join(strings.Fields(statement), " ")
			found = append(found, l)
		}
	}

	if strings.Contains(strings.ToLower(text), "execute") { // EXECUTE 'drop table x', within a block
		for i, part := range strings.Split(text, "'") {
			if i%2 == 1 && !strings.Contains(strings.ToLower(part), "execute") {
				found = append(found, Losses(part+" x")...)
			}
		}
	}

	return found
}

// plain removes comments and empties strings. An unterminated comment or string extends to the end of the text.
func plain(text string) string {
	var b strings.Builder
	for text != "" {
		i := strings.IndexAny(text, "'-/$#")
		if i < 0 {
			break
		}

		b.WriteString(text[:i])
		text = text[i:]
		var end string
		switch {
		case text[0] == '\'':
			if strings.HasPrefix(text, "'%'") {
				b.WriteByte('%')
			}
			b.WriteString("''")
			end = "'"
		case strings.HasPrefix(text, "--"):
			b.WriteByte(' ')
			end = "\n"
		case strings.HasPrefix(text, "/*"):
			b.WriteByte(' ')
			end = "*/"
		default:
			b.WriteByte(text[0])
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

	b.WriteString(text)
	return b.String()
}

func loss(w []string) (Loss, bool) {
	for len(w) > 0 && (w[0] == "begin" || w[0] == "explain") {
		if w[0] == "explain" && !match.In("analyze", w[:min(len(w), 8)]...) { // with analyze, the statement runs
			return Loss{}, false
		}
		w = w[1:]
		for len(w) > 0 && match.In(w[0], "analyze", "verbose", "buffers", "costs", "format", "json", "text", "on", "true", "timing", "wal") {
			w = w[1:]
		}
	}

	if len(w) > 0 && (w[0] == "flushall" || w[0] == "flushdb") {
		return Loss{}, true
	}
	if len(w) < 2 {
		return Loss{}, false
	}

	temporary := false
	if functions(w) || graph(w) {
		return Loss{}, true
	}

	for _, name := range w[1:min(len(w), 6)] {
		temporary = temporary || match.HasPrefix(strings.Trim(name, "`\"[]"), "#", "pg_temp", "tmp_", "temp_", "temporary")
	}

	switch w[0] {
	case "drop", "remove":
		return Loss{Temporary: temporary}, match.In(w[1], "table", "tables", "database", "schema", "owned", "keyspace", "collection", "user", "role", "tablespace", "temporary", "measurement", "series", "shard", "bucket", "catalog", "stage", "stream", "retention", "dataset", "type") || match.In("cascade", w...)
	case "create":
		return Loss{Temporary: temporary}, len(w) > 3 && w[1] == "or" && w[2] == "replace" && match.In(w[3], "table", "schema", "database", "transient")
	case "insert":
		return Loss{Temporary: temporary}, w[1] == "overwrite"
	case "reset", "purge":
		return Loss{}, match.In(w[1], "master", "binary")
	case "truncate":
		return Loss{Temporary: temporary}, true
	case "alter":
		if at := slices.Index(w, "where"); at > 0 && (match.In("delete", w...) || match.In("update", w...)) {
			return Loss{}, always(w[at+1:])
		}
		for i, x := range w {
			if x == "drop" && i > 2 && i+1 < len(w) && !match.In(w[i+1], "constraint", "default", "not", "index", "foreign", "key", "primary", "expression", "identity") {
				return Loss{Column: true}, true
			}
		}
	case "delete", "update", "with":
		ledger := ofMigrations(w)
		return Loss{Temporary: temporary, Ledger: ledger}, ledger || everyRow(w)
	}

	return Loss{}, false
}

// ofMigrations reports whether a statement changes the table in which a migration tool records its migrations. The tool
// may then run migrations twice, or never.
func ofMigrations(w []string) bool {
	table := w[1]
	if w[0] == "delete" && len(w) > 2 {
		table = w[2]
	}
	table = strings.Trim(table[strings.LastIndexByte(table, '.')+1:], "`\"[]")
	return w[0] != "with" && (strings.HasSuffix(table, "_migrations") || match.In(table, "migrations", "alembic_version", "flyway_schema_history", "schema_version", "databasechangelog"))
}

// functions reports whether a statement calls a function that drops data.
func functions(w []string) bool {
	for _, x := range w {
		if match.In(x, "drop_chunks", "lo_unlink", "drop_hypertable", "drop_distributed_table", "undrop") {
			return true
		}
	}
	return w[0] == "delete" && (match.In("backup", w...) || match.In("archivelog", w...)) && !match.In("from", w...) // of rman
}

// graph reports whether a Cypher statement deletes all nodes.
func graph(w []string) bool {
	if w[0] != "match" || !match.In("delete", w...) || match.In("where", w...) || match.In("limit", w...) {
		return false
	}
	return !strings.Contains(strings.Join(w, " "), "{")
}

// everyRow reports whether a statement deletes or updates all rows.
func everyRow(w []string) bool {
	at := -1
	for i, x := range w {
		switch x {
		case "delete", "update":
			if at < 0 && i+1 < len(w) && (w[0] != "with" || i > 1) {
				at = i
			}
		case "limit":
			return false
		}
	}

	if at < 0 || w[at] == "delete" && w[at+1] != "from" || w[at] == "update" && !slices.Contains(w[at:], "set") {
		return false
	}
	if w[0] == "with" && slices.Contains(w[:at], "for") { // select … for update
		return false
	}

	for i := len(w) - 1; i > at; i-- {
		if w[i] == "where" {
			return always(w[i+1:])
		}
	}

	return !slices.Contains(w[at:], "using") && !slices.Contains(w[at:], "join")
}

// always reports whether a condition is true for every row, such as 1=1 or id > 0.
func always(w []string) bool {
	for i, x := range w {
		if x == "returning" {
			w = w[:i]
			break
		}
	}

	c := strings.Join(w, " ")
	switch strings.ReplaceAll(c, " ", "") {
	case "true", "1", "1=1", "''=''", "0=0", "1<2", "notfalse":
		return true
	}

	if at := slices.Index(w, "or"); at > 0 {
		return always(w[:at]) || always(w[at+1:])
	}
	if at := slices.Index(w, "and"); at > 0 {
		return always(w[:at]) && always(w[at+1:])
	}
	if len(w) == 3 && w[1] == "=" && w[0] == w[2] || len(w) > 1 && w[len(w)-2] == "like" && strings.HasPrefix(w[len(w)-1], "%") {
		return true
	}
	if left, right, ok := strings.Cut(strings.ReplaceAll(c, " ", ""), ">"); ok && len(left) == 1 && len(right) == 1 && left[0] > right[0] && right[0] >= '0' { // 2>1
		return true
	}
	if at := slices.Index(w, "select"); at == 2 && w[1] == "in" && !match.In("where", w...) { // id in (select id from users)
		return true
	}
	if strings.HasSuffix(c, " is not null") {
		return true
	}
	return match.HasSuffix(strings.ReplaceAll(c, " ", ""), ">0", ">=0", "!=0", "<>0", ">-1", "!=''", "<>''", ">=1")
}
