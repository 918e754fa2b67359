// Keeps the go command out of node_modules, where some packages ship Go files.
module github.com/queengate/queengate/dashboard/web

go 1.24
