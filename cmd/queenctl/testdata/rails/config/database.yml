production:
  adapter: sqlite3
  database: app.sqlite
  pool: 8
  timeout: 10000
