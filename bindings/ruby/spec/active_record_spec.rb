# frozen_string_literal: true

require "tmpdir"
require_relative "spec_helper"

# Each example has a process of its own, so that Active Record is loaded only as far as the example says.
RSpec.describe "With Active Record, a lock" do
  def output_of(program)
    Dir.mktmpdir { |folder| ruby("-e", "#{WITH_CLIENT}require 'active_record'\nname = #{fresh.inspect}\n#{program}", chdir: folder, &:read) }
  end

  it "shows what others have written before it, in every database and in every form" do
    expect(output_of(<<~'RUBY').lines(chomp: true)).to eq(Array.new(5) { |count| "#{[count] * 2} #{[count + 1] * 2}" })
      require "redlock/compat"
      require "sqlite3"
      class Charge < ActiveRecord::Base; end
      class Refund < ActiveRecord::Base; end
      ActiveRecord::Base.establish_connection(adapter: "sqlite3", database: "charges")
      Refund.establish_connection(adapter: "sqlite3", database: "refunds")
      others = %w[charges refunds].to_h { |table| [table, SQLite3::Database.new(table)] }
      others.each { |table, database| database.execute("CREATE TABLE #{table} (id INTEGER PRIMARY KEY)") }
      counts = proc { [Charge.count, Refund.count] }
      forms = [
        -> { client.synchronize(name, &counts) },
        -> { client.lock(name).then { |lease| counts.call.tap { lease.unlock } } },
        -> { client.reentrant(name).synchronize(&counts) },
        -> { client.lead(name, &counts) },
        -> { Redlock::Client.new(ENV.fetch("REDLOCK_NODES").split(",")).lock!(name, 60_000, &counts) }
      ]
      [Charge, Refund].each { |model| model.connection_pool.enable_query_cache! }
      forms.each do |form|
        counts.call
        others.each { |table, database| database.execute("INSERT INTO #{table} DEFAULT VALUES") }
        puts "#{counts.call} #{form.call}"
      end
    RUBY
  end

  it "loads nothing, connects to no database, and works in a signal handler" do
    expect(output_of(<<~RUBY).split).to eq %w[active_record/base unconfigured 0 trapped]
      client.synchronize(name) { puts ActiveRecord.autoload?(:Base) }
      base = ActiveRecord::Base
      client.synchronize(name) { puts "unconfigured" }
      base.establish_connection(adapter: "sqlite3", database: "unused")
      client.synchronize(name) { puts base.connection_pool.connections.size }
      base.connection
      trap(:USR1) { client.synchronize(name) { puts "trapped" } }
      Process.kill(:USR1, Process.pid)
    RUBY
  end
end
