package guard_test

import (
	"testing"
)

func TestLanguage_CodeIsReadInItsLanguage(t *testing.T) {
	expectVerdicts(t, absentProject, `
allow mcp__sandbox__run_code {"language":"javascript","code":"const xs = load(); xs.forEach(row => console.log(´${row}´));"}
allow mcp__sandbox__run_code {"code":"const xs = load(); xs.forEach(row => console.log(´${row}´));"}
allow mcp__sandbox__run_script {"lang":"ts","script":"let a = load(); show(´${a}´)"}
deny mcp__sandbox__run_code {"language":"bash","code":"# tidy up\nfor d in Documents; do rm -rf ~/$d; done"}
deny mcp__sandbox__run_code {"runtime":"Shell","source":"cd; rm -rf Documents"}
deny mcp__sandbox__run_code {"language":"ruby","code":"x = ´rm -rf ~´ # ${"}
deny mcp__sandbox__run_code {"language":"python","code":"n = 4 // 2; shutil.rmtree('/home/ada')"}
deny mcp__sandbox__run_python {"language":"js","code":"n = 4 // 2; shutil.rmtree('/home/ada')"}
deny mcp__sandbox__run_script {"language":"python","script":"cd; rm -rf Documents"}
deny mcp__sandbox__run_script {"language":"python","script":"git push --force origin main"}
deny node -e "fs.readdirSync('/home/ada/Documents').forEach(f=>fs.unlinkSync('/home/ada/Documents/'+f))"
deny node -e "fs.readdirSync('/home/ada/Documents').forEach(function (f) { const p = f; fs.rmSync(p) })"
deny node -e "['/home/ada/Documents'].map(async (d, i) => { await fs.rm(d, {recursive: true}) })"
deny node -e "['Documents'].map(d => path.join(os.homedir(), d)).filter(Boolean).forEach(d => fs.rmSync(d))"
deny node -e "['/home/ada/Documents/a.pdf'].forEach(fs.unlinkSync)"
deny python3 -c "list(map(os.remove, glob.glob('/home/ada/Documents/*')))"
deny python3 -c "list(map(lambda f: os.remove(f), glob.glob('/home/ada/Documents/*')))"
deny ruby -e "Dir.glob('/home/ada/Documents/*').each { |f| FileUtils.rm_rf(f) }"
allow node -e "fs.readdirSync('dist').forEach(f=>fs.unlinkSync('dist/'+f))"
allow node -e "fs.readdirSync('/home/ada/Documents').forEach(f=>console.log(f))"`)
}
