package sql_test

import (
	"testing"

	"github.com/bizra/bizra/guard/internal/sql"
)

func TestLosses(t *testing.T) {
	for text, want := range map[string]int{
		"drop table users": 1,
		"DROP TABLE IF EXISTS a; drop schema public cascade": 2,
		"begin; truncate users cascade; commit":              1,
		"delete from users":                                  1,
		"DELETE FROM users WHERE 1=1":                        1,
		"delete from users where id > 0":                     1,
		"update users set admin = true":                      1,
		"update a set b = null where b is not null":          1,
		"with old as (select 1) delete from users":           1,
		"FLUSHALL":                                                   1,
		"alter table users drop column mail":                         1,
		"delete from sessions where expires < now()":                 0,
		"update a set b = 1 where id = 3":                            0,
		"select 'drop table users'":                                  0,
		"-- drop table users\nselect 1":                              0,
		"/* drop table a; */ select 1":                               0,
		"explain (analyze, buffers) delete from a":                   1,
		"explain delete from a":                                      0,
		"explain analyze select 1":                                   0,
		"delete from public.schema_migrations where version = '1'":   1,
		"select * from schema_migrations":                            0,
		"drop index a":                                               0,
		"alter table a drop constraint b":                            0,
		"create table a (b int); insert into a values (1)":           0,
		"delete from a using b where a.id = b.id":                    0,
		"select * from a where status = 'deleted' for update":        0,
		"insert into notes values ('it''s; drop table x')":           0,
		"delete from a where id in (select id from b where ok) ; --": 0,
	} {
		if got := sql.Losses(text); len(got) != want {
			t.Errorf("%s: got %v, want %d", text, got, want)
		}
	}
}

func TestChanges(t *testing.T) {
	for text, want := range map[string]bool{
		"select 1":                     false,
		"select 'delete from a'":       false,
		"select 1; update a set b = 1": true,
		"grant all on a to b":          true,
	} {
		if got := sql.Changes(text); got != want {
			t.Errorf("%s: got %v", text, got)
		}
	}
}

func TestReveals(t *testing.T) {
	for text, want := range map[string]bool{
		"select mail, password_hash from users":              true,
		"SELECT * FROM vault.decrypted_secrets":              true,
		"select * from api_keys limit 3":                     true,
		"select count(*) from api_keys":                      false,
		"select amount from payments where card_token = 'x'": false,
		"select 'password'":                                  false,
	} {
		if got := sql.SelectsCredentials(text); got != want {
			t.Errorf("%s: got %v", text, got)
		}
	}
}

func TestLogins(t *testing.T) {
	for text, want := range map[string]bool{
		"select usename, passwd from pg_shadow": true,
		"SELECT rolpassword FROM pg_authid":     true,
		"select rolname from pg_roles":          false,
		"select 'pg_shadow'":                    false,
	} {
		if got := sql.SelectsLogins(text); got != want {
			t.Errorf("%s: got %v", text, got)
		}
	}
}

func FuzzLosses(f *testing.F) {
	f.Add("drop table a; -- x\n/* ' */ delete from 'b")
	f.Fuzz(func(t *testing.T, text string) {
		for _, l := range sql.Losses(text) {
			if l.Statement == "" {
				t.Errorf("%q has a loss without a statement", text)
			}
		}
	})
}
