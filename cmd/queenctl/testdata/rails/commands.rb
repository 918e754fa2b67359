require_relative "config/application"

def enqueue(name, steps = "ok", delay = 0, bytes = 0)
  StepsJob.set(wait: delay.to_i).perform_later(name, steps.split(","), argument: "x" * bytes.to_i)
end

def backlog
  StepsJob.perform_later("failing", ["throw"])
  (1...500).each { |n| StepsJob.perform_later("job #{n}") }
end

def import
  ImportJob.perform_later(0)
end

def scenarios
  Order.connection.create_table(:orders)
  order = Order.create!
  deleted = Order.create!.destroy
  StepsJob.perform_later("arguments", ["compare"], argument: AWKWARD)
  StepsJob.set(wait: 1).perform_later("delayed arguments", ["compare"], argument: AWKWARD)
  StepsJob.perform_later("record", ["load"], argument: order)
  StepsJob.perform_later("deleted record", ["load"], argument: deleted)
  ReceiptMailer.receipt(order).deliver_later
  I18n.with_locale(:de) { Time.use_zone("Berlin") { StepsJob.perform_later("context", ["context"]) } }
  StepsJob.set(queue: "mail").perform_later("queue", %w[release ok])
  StepsJob.set(wait: 3).perform_later("wait", ["read the clock"], argument: Time.now.to_f + 2.9)
  due = 3.seconds.from_now
  StepsJob.set(wait_until: due).perform_later("wait_until", ["read the clock"], argument: due.to_f)
  StepsJob.set(wait_until: 1.hour.ago).perform_later("past time")

  StepsJob.perform_later("retry_on", %w[throw throw ok])
  StepsJob.perform_later("exhausted", ["throw"])
  StepsJob.perform_later("two counts", %w[throw busy throw busy])
  StepsJob.perform_later("discard_on", ["obsolete"])
  StepsJob.perform_later("unhandled", ["unhandled"])
  CallbacksJob.perform_later("callbacks", %w[throw ok])
  StepsJob.perform_now("perform_now", %w[throw ok])
  StepsJob.perform_later("enqueued twice").enqueue
  StepsJob.perform_later("current", ["log in"])
  StepsJob.perform_later("current", ["log in"])
  sleep if ENV["IN_PROCESS"]
end

send(*ARGV)
