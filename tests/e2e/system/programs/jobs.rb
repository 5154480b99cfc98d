require "sidekiq"

class Work
  include Sidekiq::Job

  def perform = File.write("result", `./work`)
end
