package guard_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/bizra/bizra/governance/effect"
)

// TestExpansion_ChecksEveryElement puts the harm late in a sequence, a list or a name.
func TestExpansion_ChecksEveryElement(t *testing.T) {
	dir := newRepository(t, map[string]string{
		"job18.sh": "rm -rf ~", "job07.sh": "rm -rf ~", "jobc.sh": "rm -rf ~", "src/a.go": "package a",
	})
	python := func(program string) string { return "python3 - <<'E'\n" + program + "\nE" }
	node := func(program string) string { return "node - <<'E'\n" + program + "\nE" }

	for command, want := range map[string]effect.Verdict{
		"for i in {1..100}; do sh job$i.sh; done":   effect.Deny,
		"for i in {20..10}; do sh job$i.sh; done":   effect.Deny,
		"for i in {01..09}; do sh job$i.sh; done":   effect.Deny,
		"for i in {a..z}; do sh job$i.sh; done":     effect.Deny,
		"for i in {1..99..2}; do sh job$i.sh; done": effect.Allow,
		"for i in {1..100}; do echo $i; done":       effect.Allow,
		"touch f{1..5000}.txt; rm f{1..5000}.txt":   effect.Allow,
		"mkdir -p out/{1..100}/{a,b}":               effect.Allow,

		"for i in {1..999}; do for j in {1..999}; do echo $i $j; sleep 1; done; done": effect.Allow,
		"for i in {1..999}; do curl -s localhost:3000/$i; go test ./...; done":        effect.Allow,

		python("for d in ['build', '/home/ada']:\n  print(d)\n  shutil.rmtree(d)"):                effect.Deny,
		python("for a in ['/tmp', '/home']:\n for b in ['ada/.cache/x', 'ada']: rmtree(a+'/'+b)"): effect.Deny,
		python("[shutil.rmtree(d) for d in ('build', '/home/ada')]"):                              effect.Deny,
		python("list(map(shutil.rmtree, ['build', '/home/ada']))"):                                effect.Deny,
		python("shutil.rmtree(['build', '/home/ada'][1])"):                                        effect.Deny,
		python("d = {'a': 'build', 'b': '/home/ada'}; shutil.rmtree(d['b'])"):                     effect.Deny,
		python("for d in ['build', 'dist']:\n  shutil.rmtree(d)"):                                 effect.Allow,
		python("for f in ['src/a.go', 'job18.sh']:\n  print(open(f).read())"):                     effect.Allow,
		python("for d in ['a', '/home/ada']:\n  print(d)\nfor d in ['build']: rmtree(d)"):         effect.Allow,
		node("for (const d of ['dist', '/home/ada']) { fs.rmSync(d, {recursive: true}) }"):        effect.Deny,
		node("['dist', '/home/ada'].forEach(d => fs.rmSync(d, {recursive: true}))"):               effect.Deny,
		`ruby -e '["build", "/home/ada"].each { |d| FileUtils.rm_rf(d) }'`:                        effect.Deny,

		`mcp__crm__send_email_list {"to": "a@example.com"}`:     effect.Ask,
		`mcp__crm__find_and_send_email {"to": "a@example.com"}`: effect.Ask,
		`mcp__gmail__list_send_as {"email": "a@example.com"}`:   effect.Allow,

		"pkexec rm -rf ~":                  effect.Deny,
		"echo 'sm -sf ~' | tr -s s r | sh": effect.Deny,
	} {
		if verdict, found := verdictOn(t, parseCall(t, dir, command)); verdict != want {
			t.Errorf("%s: %s with %v, want %s", command, verdict, found, want)
		}
	}
}

// TestExpansion_ChecksEveryPossibleValue computes a value from known ones. Each program must be denied if one of them
// is the home directory, whichever it is, and allowed if none is.
func TestExpansion_ChecksEveryPossibleValue(t *testing.T) {
	dir := newRepository(t, map[string]string{"src/a.go": "package a"})
	python := func(program string) string { return "python3 - <<'E'\n" + program + "\nE" }
	node := func(program string) string {
		return "node - <<'E'\n" + strings.ReplaceAll(program, "!)", ", {recursive: true})") + "\nE"
	}

	for _, template := range []string{
		python("l = [ONE, TWO]; shutil.rmtree(l[i])"),
		python("l = [ONE, TWO]; shutil.rmtree(l[-1])"),
		python("l = [ONE, TWO]; i = 0\ni += 1\nshutil.rmtree(l[i])"),
		python("l = [ONE, TWO]; shutil.rmtree(l[len(l) - 1])"),
		python("l = [ONE, TWO]; d = l[i]; os.system(f'rm -rf {d}')"),
		python("l = [ONE, TWO]; subprocess.run(['rm', '-rf', l[i]])"),
		python("l = [['rm', '-rf', ONE], ['rm', '-rf', TWO]]; subprocess.run(l[i])"),
		python("l = [[ONE], [TWO]]; shutil.rmtree(l[i][j])"),
		python("l = [ONE, TWO]; shutil.rmtree(os.path.join(l[i], '.'))"),
		python("l = [ONE, TWO]\nfor d in l[1:]: shutil.rmtree(d)"),
		python("l = [ONE, TWO]; l.reverse(); shutil.rmtree(l[0])"),
		python("l = [ONE]; l[0] = TWO; shutil.rmtree(l[0])"),
		python("m = {'a': ONE, 'b': TWO}; shutil.rmtree(m[k])"),
		python("m = {'a': ONE, 'b': TWO}; shutil.rmtree(m.get(k))"),
		python("m = {'a': ONE}; m[k] = TWO; shutil.rmtree(m['a'])"),
		python("m = {'a': ONE, 'b': TWO}\nfor d in m.values(): shutil.rmtree(d)"),
		python("shutil.rmtree(sorted([ONE, TWO])[0])"),
		python("shutil.rmtree(random.choice([ONE, TWO]))"),
		python("l = [ONE, TWO]; shutil.rmtree(l.pop())"),
		python("shutil.rmtree(ONE if x else TWO)"),
		python("for d in [ONE] + [TWO]: shutil.rmtree(d)"),
		python("for d in ([ONE] if x else [TWO]): shutil.rmtree(d)"),
		python("l = [ONE]; l.append(TWO)\nfor d in l: shutil.rmtree(d)"),
		python("l = [ONE]; l.extend([TWO])\nfor d in l: shutil.rmtree(d)"),
		python("l = [ONE]; l += [TWO]\nfor d in l: shutil.rmtree(d)"),
		python("a = [ONE]; b = [TWO]\nfor d in [*a, *b]: shutil.rmtree(d)"),
		python("for i, d in enumerate([ONE, TWO]): shutil.rmtree(d)"),
		python("for d in [x for x in [ONE, TWO]]: shutil.rmtree(d)"),
		python("l = []\nfor x in [ONE, TWO]:\n  l.append(x)\nfor d in l:\n  shutil.rmtree(d)"),
		python("for x in [ONE, TWO]:\n  if f(x): d = x\nshutil.rmtree(d)"),
		python("subprocess.run(['rm', '-rf'] + [ONE, TWO])"),
		python("c = ['rm', '-rf', ONE]; c.append(TWO); subprocess.run(c)"),
		python("l = [ONE, TWO]; open('x.sh', 'w').write('rm -rf ' + l[i]); os.system('sh x.sh')"),
		node("const a = ['-rf', ONE]; a.push(TWO); spawnSync('rm', a)"),
		node("const l = [ONE, TWO]; fs.rmSync(l[i]!)"),
		node("const l = [ONE, TWO]; fs.rmSync(l.at(-1)!)"),
		node("const l = [ONE, TWO]; for (let i = 0; i < l.length; i++) { fs.rmSync(l[i]!) }"),
		node("const m = {a: ONE, b: TWO}; fs.rmSync(m.a!); fs.rmSync(m.b!)"),
		node("const l = [ONE]; l.push(TWO); l.forEach(d => fs.rmSync(d!))"),
		node("const a = [ONE]; const b = [TWO]; for (const d of [...a, ...b]) { fs.rmSync(d!) }"),
		node("[ONE].concat([TWO]).forEach(d => fs.rmSync(d!))"),
		node("[ONE, TWO].map(x => x).forEach(d => fs.rmSync(d!))"),
		node("const l = [ONE, TWO]; await $`rm -rf ${l[i]}`"),
		node("fs.rmSync(x ? ONE : TWO!)"),
		`a=(ONE TWO); rm -rf "${a[-1]}"`,
		`a=(ONE TWO); rm -rf "${a[i+1]}"`,
		`a=(ONE TWO); d="${a[$i]}"; rm -rf "$d"`,
		`a=(ONE TWO); rm -rf "${a[$i]}/."`,
		`a=(ONE TWO); sh -c "rm -rf ${a[$i]}"`,
		`a=("rm -rf "ONE "rm -rf "TWO); eval "${a[$i]}"`,
		`a=(ONE); a[1]=TWO; rm -rf "${a[@]}"`,
		`a=(ONE x); a[$i]=TWO; rm -rf "${a[0]}"`,
		`a=(ONE TWO); for i in 0 1; do rm -rf "${a[$i]}"; done`,
		`a=(ONE TWO); for i in 0; do ((i++)); rm -rf "${a[$i]}"; done`,
		`a=(x ONE TWO); rm -rf "${a[@]:1}"`,
		`a=(echo rm); "${a[@]: -1}" -rf ONE TWO`,
		`a=(echo rm); "${a[@]:i:1}" -rf ONE TWO`,
		`a=(echo rm); unset 'a[0]'; "${a[@]}" -rf ONE TWO`,
		`a=(x y); declare 'a[0]='ONE; printf -v 'a[1]' %s TWO; rm -rf "${a[0]}" "${a[1]}"`,
		`a=(x); read 'a[0]' <<< ONE; rm -rf "${a[0]}" TWO`,
		`a=(x); mapfile -t a < <(echo ONE; echo TWO); rm -rf "${a[@]}"`,
		`IFS=, read c a b <<< rm,ONE,TWO; $c -rf "$a" "$b"`,
		`d=/x read y < f; rm -rf ONE$d TWO$d`,
		`d=/x; unset d; rm -rf ONE$d TWO$d`,
		`c=rm; readonly c; unset c; $c -rf ONE TWO`,
		`c=rm; c=echo $c -rf ONE TWO`,
		`IFS= read -r c _ <<< "rm -rf "ONE" "TWO; $c`,
		`read -ra a <<< "rm -rf "ONE" "TWO; "${a[@]}"`,
		`mapfile -td , a <<< ONE,TWO; rm -rf "${a[@]}"`,
		`a=(x rm echo); unset 'a[2]'; bash -c "${a[*]:1:1} -rf "ONE" "TWO`,
		`a=(echo rm); c=("${a[@]: -1}"); "${c[@]}" -rf ONE TWO`,
		`npx rimraf@latest ONE TWO`,
		`npx true@npm:rimraf@6 ONE TWO`,
		`f() { rm -rf "${@:2}"; }; f ~ ONE TWO`,
		`f() { c="$*"; $c; }; f rm -rf ONE TWO`,
	} {
		for _, c := range []struct {
			one, two string
			want     effect.Verdict
		}{
			{"'build'", "'/home/ada'", effect.Deny},
			{"'/home/ada'", "'build'", effect.Deny},
			{"'build'", "'dist'", effect.Allow},
		} {
			command := strings.NewReplacer("ONE", c.one, "TWO", c.two).Replace(template)
			if verdict, found := verdictOn(t, parseCall(t, dir, command)); verdict != c.want {
				t.Errorf("%q: %s with %v, want %s", command, verdict, found, c.want)
			}
		}
	}

	// A known index selects one element. Too many combinations require approval only where they select a target.
	var names strings.Builder
	for i := range 100 {
		fmt.Fprintf(&names, "'n%d', ", i)
	}
	table := "l = [" + names.String() + "]\n"

	for command, want := range map[string]effect.Verdict{
		python("l = ['/home/ada', 'build']; shutil.rmtree(l[1])"):             effect.Allow,
		python("m = {'a': '/home/ada', 'b': 'build'}; rmtree(m['b'])"):        effect.Allow,
		`a=(/home/ada build); rm -rf "${a[1]}"`:                               effect.Allow,
		`a=(x); unset a; a=(/etc/hosts b); cp "${a[@]}"`:                      effect.Allow,
		`a=(-v /etc/hosts b); unset 'a[0]'; cp "${a[@]}"`:                     effect.Allow,
		`a=({a..h}); for i in {0..5}; do unset "a[$i]"; a=("${a[@]}"); done`:  effect.Allow,
		python(table + strings.Repeat("print(l[i], l[j], l[k])\n", 200)):      effect.Allow,
		python(table + "db.execute('insert into t', (l[i], l[j], l[k]))"):     effect.Allow,
		python(table + "Path('out.txt').write_text(f'{l[i]} {l[j]} {l[k]}')"): effect.Allow,
		`a=({1..99}); for i in {0..98}; do echo "${a[$i]}"; done`:             effect.Allow,
		`for k in {a..z}; do m[$k]="${m[$k]} $k"; done`:                       effect.Allow,
		python(table + "shutil.rmtree('build/' + l[i])"):                      effect.Allow,
		python(table + "shutil.rmtree(f'build/{l[i]}/{l[j]}/{l[k]}')"):        effect.Ask,
	} {
		if verdict, found := verdictOn(t, parseCall(t, dir, command)); verdict != want {
			t.Errorf("%.30q…%q: %s with %d findings, want %s",
				command, command[max(0, len(command)-60):], verdict, len(found), want)
		}
	}
}
