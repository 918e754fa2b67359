# Nothing in this file knows Queengate.

AWKWARD = [
  "  padded ", "", "nul\0 é 😀 \u2028 \\ \" / <&>", 2**70, 0.1 + 0.2, 1.0, nil, [], [nil], :symbol,
  { b: 1, "a" => {} }, 3.days, Date.new(2030, 1, 2)
].freeze

def record(name, event)
  File.write("journal", "#{name}: #{event}\n", mode: "a")
end

class Order < ActiveRecord::Base; end

class Current < ActiveSupport::CurrentAttributes
  attribute :user
end

class Declined < StandardError; end
class Busy < StandardError; end
class Closed < StandardError; end
class Obsolete < StandardError; end

# Takes one step in each execution, and repeats the last.
class StepsJob < ActiveJob::Base
  retry_on Declined, attempts: 3, wait: 0
  retry_on(Busy, attempts: 2, wait: 2, queue: "mail") { |job, error| record(job.arguments.first, "gave up after #{error.class}") }
  retry_on Closed, wait: 1.hour
  discard_on(Obsolete) { |job, error| record(job.arguments.first, "discarded after #{error.class}") }
  discard_on(ActiveJob::DeserializationError) { record("deleted record", "discarded") }

  def perform(name, steps = ["ok"], argument: nil)
    step = steps[executions - 1] || steps.last
    record(name, "attempt #{executions} on #{queue_name}: #{step}")
    case step
    when "ok" then sleep 0.02
    when "throw" then raise Declined, "card declined"
    when "throw until fixed" then raise "card declined" unless File.exist?("fixed")
    when "busy" then raise Busy
    when "obsolete" then raise Obsolete
    when "unhandled" then raise NotImplementedError, "no such feature"
    when "abort" then abort "no configuration"
    when "release" then retry_job
    when "release for an hour" then raise Closed
    when "outlast a deployment" then outlast_a_deployment(name)
    when "wait for the test" then wait_for_the_test(name)
    when "kill once" then kill_once
    when "enqueue too much" then StepsJob.perform_later("child", argument: "x" * 300_000)
    when "read the clock" then record(name, Time.now.to_f >= argument ? "waited" : "too early")
    when "compare" then record(name, argument.inspect == AWKWARD.inspect ? "same arguments" : argument.inspect)
    when "load" then record(name, "order #{argument.id}")
    when "context" then record(name, "#{I18n.locale} in #{Time.zone.name}, provider id: #{provider_job_id.present?}")
    when "log in" then log_in(name)
    end
  end

  private

  def log_in(name)
    record(name, "#{Current.user} was left behind") if Current.user
    Current.user = "Ann"
  end

  def outlast_a_deployment(name)
    sleep 0.1 until File.exist?("restarting")
    sleep 1
    record(name, "finished")
  end

  def wait_for_the_test(name)
    sleep 0.05 until File.exist?("proceed")
    record(name, "finished")
  end

  def kill_once
    return if File.exist?("killed")

    File.write("killed", "")
    Process.kill("KILL", Process.pid)
  end
end

class CallbacksJob < StepsJob
  %i[before_enqueue before_perform after_perform].each do |hook|
    public_send(hook) { record("callbacks", hook) }
  end
end

# Makes the calls to the adapter that ActiveJob::Continuable makes in Rails 8.1, which Debian does not have.
class ImportJob < ActiveJob::Base
  def perform(cursor)
    (cursor...45).each do |row|
      record("import", "row #{row}")
      sleep 1 unless File.exist?("proceed")
      self.arguments = [row + 1]
      return retry_job(wait: 1) if queue_adapter.stopping?
    end
  end
end

class ReceiptMailer < ActionMailer::Base
  def receipt(order)
    record("mailer", "receipt of order #{order.id}")
    mail(from: "shop@example.com", to: "ann@example.com", body: "Thank you")
  end
end
