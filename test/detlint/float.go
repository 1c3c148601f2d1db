package main

import (
	"go/ast"
	"go/token"
	"go/types"

	"golang.org/x/tools/go/ast/inspector"
)

func isFloat(t types.Type) bool   { return hasKind(t, types.IsFloat) }
func isComplex(t types.Type) bool { return hasKind(t, types.IsComplex) }
func isInteger(t types.Type) bool { return hasKind(t, types.IsInteger) }

func hasKind(t types.Type, kind types.BasicInfo) bool {
	basic, ok := t.Underlying().(*types.Basic)
	return ok && basic.Info()&kind != 0
}

const whyComplex = "complex arithmetic is made of products and sums that may be fused"

// product reports a float product that the compiler may fuse with a sum.
func (c *checker) product(cursor inspector.Cursor, node *ast.BinaryExpr) {
	value := c.pass.TypesInfo.Types[node]
	isConstant := value.Value != nil
	if isConstant || (node.Op != token.MUL && node.Op != token.QUO) {
		return
	}
	switch {
	case anyTerm(value.Type, isComplex):
		c.report(node.Pos(), whyComplex)
	case node.Op == token.MUL && anyTerm(value.Type, isFloat) && !c.isRounded(cursor):
		c.report(node.Pos(), "the product may be fused with a sum, even in a later statement; write float64(x*y)")
	}
}

// isRounded reports whether the product at cursor is rounded before it is used: by a conversion, or by another product
// or quotient, which are not fused.
func (c *checker) isRounded(cursor inspector.Cursor) bool {
	for {
		cursor = cursor.Parent()
		switch parent := cursor.Node().(type) {
		case *ast.ParenExpr:
		case *ast.UnaryExpr: // a sign does not affect rounding
		case *ast.BinaryExpr:
			return parent.Op == token.MUL || parent.Op == token.QUO
		case *ast.CallExpr:
			to := c.pass.TypesInfo.Types[parent.Fun]
			return to.IsType() && anyTerm(to.Type, isFloat)
		default:
			return false
		}
	}
}

// productAssign reports x *= y, which has no place for the conversion.
func (c *checker) productAssign(node *ast.AssignStmt) {
	if node.Tok != token.MUL_ASSIGN && node.Tok != token.QUO_ASSIGN {
		return
	}
	t := c.pass.TypesInfo.TypeOf(node.Lhs[0])
	switch {
	case anyTerm(t, isComplex):
		c.report(node.Pos(), whyComplex)
	case node.Tok == token.MUL_ASSIGN && anyTerm(t, isFloat):
		c.report(node.Pos(), "the product may be fused with a sum in a later statement; write x = float64(x*y)")
	}
}

// conversion reports a conversion from float to integer.
func (c *checker) conversion(call *ast.CallExpr) {
	info := c.pass.TypesInfo
	if to := info.Types[call.Fun]; !to.IsType() || len(call.Args) != 1 || !anyTerm(to.Type, isInteger) {
		return
	}
	if from := info.Types[call.Args[0]]; from.Value == nil && anyTerm(from.Type, isFloat) {
		c.report(call.Pos(),
			"NaN and what is out of range become different integers on different processors; check the range first and say so")
	}
}
