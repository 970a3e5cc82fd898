// Prints the exported names of the Go source on standard input, each with one fact on a line.
package main

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"log"
	"os"
	"strings"
)

// code formats a type without the names of parameters and results, which callers do not use.
func code(expr ast.Expr) string {
	ast.Inspect(expr, func(node ast.Node) bool {
		if function, ok := node.(*ast.FuncType); ok {
			dropNames(function.Params)
			dropNames(function.Results)
		}
		return true
	})
	return types.ExprString(expr)
}

func dropNames(fields *ast.FieldList) {
	if fields == nil {
		return
	}
	var unnamed []*ast.Field
	for _, field := range fields.List {
		for range max(1, len(field.Names)) {
			unnamed = append(unnamed, &ast.Field{Type: field.Type})
		}
	}
	fields.List = unnamed
}

func printType(subject string, expr ast.Expr) {
	structure, ok := expr.(*ast.StructType)
	if !ok {
		fmt.Println(subject, "type", code(expr))
		return
	}

	fmt.Println(subject, "struct")
	for _, field := range structure.Fields.List {
		if len(field.Names) == 0 {
			fmt.Println(subject, "embeds", code(field.Type))
		}
		for _, name := range field.Names {
			fmt.Println(subject, "field", name, code(field.Type))
		}
	}
}

func printFunction(prefix string, function *ast.FuncDecl) {
	if function.Recv != nil {
		receiver := strings.TrimPrefix(code(function.Recv.List[0].Type), "*")
		if !ast.IsExported(receiver) {
			return
		}
		prefix += receiver + "."
	}
	fmt.Println(prefix+function.Name.Name, code(function.Type))
}

func main() {
	file, err := parser.ParseFile(token.NewFileSet(), "input", os.Stdin, 0)
	if err != nil {
		log.Fatal(err)
	}
	ast.FileExports(file)

	prefix := file.Name.Name + "."
	ast.Inspect(file, func(node ast.Node) bool {
		switch node := node.(type) {
		case *ast.FuncDecl:
			printFunction(prefix, node)
		case *ast.TypeSpec:
			printType(prefix+node.Name.Name, node.Type)
		case *ast.ValueSpec:
			for _, name := range node.Names {
				fmt.Println(prefix+name.Name, "value")
			}
		default:
			return true
		}
		return false
	})
}
